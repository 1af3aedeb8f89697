"""Build configuration of the native extension. Everything else is in pyproject.toml.

pip skips the extension if no compiler is available.
"""

from setuptools import Extension, setup

KERNEL = Extension(
    "flowyarn.native.kernel",
    ["flowyarn/native/kernel.pyx"],
    extra_compile_args=["-g0"],
    optional=True,
)

setup(ext_modules=[KERNEL])
