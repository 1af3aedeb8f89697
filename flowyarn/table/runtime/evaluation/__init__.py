"""Typed expressions carried out: on rows by Python that is made for them, on columns by Arrow."""
