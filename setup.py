"""Build configuration of the native extensions. Everything else is in pyproject.toml.

pip skips the extensions if no compiler is available.
"""

from pathlib import Path

from Cython.Build import cythonize
from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext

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


class BuildExtensions(build_ext):
    """Runs the C compiler in parallel, after Cython, which is not thread-safe."""

    def build_extensions(self) -> None:
        for extension in self.extensions:
            extension.sources = cythonize(extension)[0].sources
        self.parallel = True
        super().build_extensions()


setup(ext_modules=EXTENSIONS, cmdclass={"build_ext": BuildExtensions})
