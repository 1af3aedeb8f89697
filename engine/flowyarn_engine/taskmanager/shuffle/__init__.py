"""The shuffle files through which the stages of a batch job exchange records."""
