"""What is compiled; all else is in pyproject.toml. Without a compiler pip leaves it out."""

from setuptools import Extension, setup

KERNEL = Extension(
    "flowyarn.native.kernel",
    ["flowyarn/native/kernel.pyx"],
    extra_compile_args=["-g0"],
    optional=True,
)

setup(ext_modules=[KERNEL])
