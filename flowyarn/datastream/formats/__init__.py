"""PyFlink-compatible import paths for the record formats in `flowyarn.formats`."""
