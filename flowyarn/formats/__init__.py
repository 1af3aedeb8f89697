"""Record formats for files and messages.

Applications import formats from `flowyarn.datastream.formats`, as in PyFlink.
"""
