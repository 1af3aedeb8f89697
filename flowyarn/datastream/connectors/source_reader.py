"""Public import path for the source reader base classes in `flowyarn.io.source_reader`."""

from flowyarn.io.source_reader import (
    Block,
    ConvertingReader,
    PositionedSplit,
    SourceReaderBase,
    SplitReader,
)

__all__ = ["Block", "ConvertingReader", "PositionedSplit", "SourceReaderBase", "SplitReader"]
