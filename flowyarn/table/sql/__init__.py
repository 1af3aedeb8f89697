"""Tokenizer, syntax trees and parser for Flink SQL. Names are not resolved at this stage."""

from flowyarn.table.sql.statements import parse_statement, parse_statements

__all__ = ["parse_statement", "parse_statements"]
