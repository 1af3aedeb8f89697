# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Compiled assignment of int and string keys to subtasks.

The reference implementation is `flowyarn_engine/keys/groups.py`. Tests compare the two.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t

cdef extern from "Python.h":
    long long PyLong_AsLongLongAndOverflow(object, int*)
    bint PyUnicode_IS_COMPACT_ASCII(object)
    uint8_t* PyUnicode_DATA(object)


cdef inline uint32_t _rotated(uint32_t bits, int count) noexcept:
    return bits << count | bits >> (32 - count)


cdef inline uint32_t _scrambled(uint32_t block) noexcept:
    return _rotated(block * 0xCC9E2D51U, 15) * 0x1B873593U


cdef uint32_t _murmur3(uint8_t tag, const uint8_t* data, Py_ssize_t length) noexcept:
    """Return the 32-bit MurmurHash3 with seed 0 of the byte `tag` followed by `data`."""
    cdef uint32_t state = 0, block = tag
    cdef Py_ssize_t place
    for place in range(1, length + 1):
        block |= <uint32_t>data[place - 1] << (8 * (place & 3))
        if place & 3 == 3:
            state = _rotated(state ^ _scrambled(block), 13) * 5U + 0xE6546B64U
            block = 0
    state ^= _scrambled(block) ^ <uint32_t>(length + 1)
    state = (state ^ state >> 16) * 0x85EBCA6BU
    state = (state ^ state >> 13) * 0xC2B2AE35U
    return state ^ state >> 16


def subtasks(list keys, uint32_t max_parallelism, uint32_t parallelism):
    """Return the subtask of each key, or None unless all keys are strings or 64-bit ints."""
    cdef list indices = []
    cdef uint8_t[8] digits
    cdef uint64_t number
    cdef uint32_t hashed
    cdef int overflow, place
    cdef bytes encoded
    for key in keys:
        if type(key) is int:
            number = <uint64_t>PyLong_AsLongLongAndOverflow(key, &overflow)
            if overflow:
                return None
            for place in range(8):
                digits[place] = <uint8_t>(number >> (8 * place))
            hashed = _murmur3(b"i", digits, 8)
        elif type(key) is not str:
            return None
        elif PyUnicode_IS_COMPACT_ASCII(key):
            hashed = _murmur3(b"s", PyUnicode_DATA(key), len(<str>key))
        else:
            encoded = (<str>key).encode("utf-8", "surrogatepass")
            hashed = _murmur3(b"s", encoded, len(encoded))
        indices.append(hashed % max_parallelism * parallelism // max_parallelism)
    return indices
