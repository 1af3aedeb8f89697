"""Hadoop authentication: Kerberos, SASL and delegation tokens."""
