"""Build configuration of the native extensions. Everything else is in pyproject.toml.

pip skips the extensions if no compiler is available.
"""

from pathlib import Path

from setuptools import Extension, setup

EXTENSIONS = [
    Extension(
        f"flowyarn.native.{source.stem}",
        [source.as_posix()],
        depends=[path.as_posix() for path in sorted(source.parent.glob("*.px[di]"))],
        extra_compile_args=["-g0"],
        optional=True,
    )
    for source in sorted(Path("flowyarn/native").glob("*.pyx"))
]

setup(ext_modules=EXTENSIONS, options={"build_ext": {"parallel": True}})
