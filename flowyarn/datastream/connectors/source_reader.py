"""For programs to import; the code is in `flowyarn.io.source_reader`."""

from flowyarn.io.source_reader import (
    Block,
    ConvertingReader,
    PositionedSplit,
    SourceReaderBase,
    SplitReader,
)

__all__ = ["Block", "ConvertingReader", "PositionedSplit", "SourceReaderBase", "SplitReader"]
