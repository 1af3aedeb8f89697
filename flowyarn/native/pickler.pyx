# cython: language_level=3, boundscheck=False, wraparound=False, auto_pickle=False
"""A fast pickler for plain data: None, bools, numbers, strings, bytes, tuples, lists and dicts.

The output is an ordinary pickle of protocol 5, so the reader needs no compiled code. It is faster
to write and to read than the output of `pickle.dumps`, for two reasons:

- An object enters the memo only if its reference count shows that it can occur a second time.
- Equal strings that are dict keys are written once. The reader creates and hashes them once.

No Python code runs while an object is traversed, so the borrowed references stay valid.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.mem cimport PyMem_Calloc, PyMem_Free, PyMem_Realloc
from cpython.object cimport PyObject
from libc.stdint cimport INT32_MAX, INT32_MIN, uint64_t
from libc.string cimport memcmp, memcpy

cdef extern from "Python.h":
    PyObject* Py_None
    PyObject* Py_True
    PyObject* Py_False
    Py_ssize_t Py_REFCNT(PyObject*)
    bint PyUnicode_CheckExact(PyObject*)
    bint PyLong_CheckExact(PyObject*)
    bint PyFloat_CheckExact(PyObject*)
    bint PyDict_CheckExact(PyObject*)
    bint PyList_CheckExact(PyObject*)
    bint PyTuple_CheckExact(PyObject*)
    bint PyBytes_CheckExact(PyObject*)
    bint PyUnicode_IS_COMPACT_ASCII(PyObject*)
    char* PyUnicode_DATA(PyObject*)
    Py_ssize_t PyUnicode_GET_LENGTH(PyObject*)
    bytes PyUnicode_AsEncodedString(PyObject*, const char*, const char*)
    char* PyBytes_AS_STRING(PyObject*)
    Py_ssize_t PyBytes_GET_SIZE(PyObject*)
    long long PyLong_AsLongLongAndOverflow(PyObject*, int*)
    double PyFloat_AS_DOUBLE(PyObject*)
    Py_ssize_t PyDict_GET_SIZE(PyObject*)
    bint PyDict_Next(PyObject*, Py_ssize_t*, PyObject**, PyObject**)
    Py_ssize_t PySequence_Fast_GET_SIZE(PyObject*)
    PyObject** PySequence_Fast_ITEMS(PyObject*)
    Py_hash_t PyObject_Hash(PyObject*) except -1

#: Opcodes, named as in the module `pickle`.
cdef enum:
    MARK = 0x28
    STOP = 0x2E
    BINBYTES = 0x42
    SHORT_BINBYTES = 0x43
    BINFLOAT = 0x47
    BININT = 0x4A
    BININT1 = 0x4B
    BININT2 = 0x4D
    NONE = 0x4E
    BINUNICODE = 0x58
    EMPTY_LIST = 0x5D
    APPENDS = 0x65
    BINGET = 0x68
    LONG_BINGET = 0x6A
    TUPLE = 0x74
    SETITEMS = 0x75
    EMPTY_DICT = 0x7D
    PROTO = 0x80
    TUPLE1 = 0x85
    NEWTRUE = 0x88
    NEWFALSE = 0x89
    LONG1 = 0x8A
    SHORT_BINUNICODE = 0x8C
    MEMOIZE = 0x94
    FRAME = 0x95

cdef enum:
    HEADER_BYTES = 11  # PROTO and FRAME with their arguments
    DEPTH_MAX = 64  # Deeper objects are declined, which protects the C stack.
    KEYS_MAX = 256  # Further distinct dict keys are written like other strings.
    KEY_SLOTS = 2 * KEYS_MAX
    GROUP_ITEMS = 1000  # The reader holds this many items of a list or dict on its stack.


#: A slot of a hash table with linear probing. `index` is the position in the reader's memo.
cdef struct Entry:
    PyObject* value
    Py_ssize_t index


cdef inline bint _same_ascii(PyObject* first, PyObject* second) noexcept:
    cdef Py_ssize_t length = PyUnicode_GET_LENGTH(first)
    return (
        length == PyUnicode_GET_LENGTH(second)
        and memcmp(PyUnicode_DATA(first), PyUnicode_DATA(second), length) == 0
    )


@cython.final
@cython.internal
cdef class _Writer:
    """The state of one call of `dumps`. Methods return false if they decline an object."""

    cdef char* data
    cdef Py_ssize_t length, capacity
    cdef Py_ssize_t memo_length
    #: The written objects that have several references, by address.
    cdef Entry* shared
    cdef size_t shared_count, shared_slots
    #: The written dict keys, by value.
    cdef Entry keys[KEY_SLOTS]
    cdef int key_count

    def __dealloc__(self):
        PyMem_Free(self.data)
        PyMem_Free(self.shared)

    # ----------------------------------------------------------------------------------- output

    cdef int grow(self, Py_ssize_t size) except -1:
        cdef Py_ssize_t capacity = 2 * self.length + size + 256
        cdef char* data = <char*>PyMem_Realloc(self.data, capacity)
        if data is NULL:
            raise MemoryError
        self.data, self.capacity = data, capacity
        return 0

    cdef inline char* extend(self, Py_ssize_t size) except NULL:
        """Append `size` bytes, which the caller must fill."""
        if size > self.capacity - self.length:
            self.grow(size)
        self.length += size
        return self.data + self.length - size

    cdef inline bint put(self, int opcode, uint64_t argument, int size) except -1:
        """Write an opcode and a little-endian argument of `size` bytes."""
        cdef char* target = self.extend(1 + size)
        cdef int place
        target[0] = <char>opcode
        for place in range(size):
            target[1 + place] = <char>(argument >> (8 * place))
        return True

    cdef bint put_bytes(
        self, int short_opcode, int opcode, const char* source, Py_ssize_t size
    ) except -1:
        if size > INT32_MAX:
            return False
        if size < 256:
            self.put(short_opcode, size, 1)
        else:
            self.put(opcode, size, 4)
        memcpy(self.extend(size), source, size)
        return True

    # ------------------------------------------------------------------------------------- memo

    cdef inline Entry* slot_of(self, PyObject* value) noexcept:
        """Return the object's slot in `shared`, or the free slot where it belongs."""
        cdef size_t mask = self.shared_slots - 1
        cdef size_t slot = (<uint64_t><size_t>value * 0x9E3779B97F4A7C15ULL) >> 32
        while self.shared[slot & mask].value is not NULL:
            if self.shared[slot & mask].value is value:
                break
            slot += 1
        return &self.shared[slot & mask]

    cdef int resize_shared(self, size_t slots) except -1:
        cdef Entry* old = self.shared
        cdef size_t old_slots = self.shared_slots, slot
        cdef Entry* new = <Entry*>PyMem_Calloc(slots, sizeof(Entry))
        if new is NULL:
            raise MemoryError
        self.shared, self.shared_slots = new, slots
        for slot in range(old_slots):
            if old[slot].value is not NULL:
                self.slot_of(old[slot].value)[0] = old[slot]
        PyMem_Free(old)
        return 0

    cdef int share(self, PyObject* value, Py_ssize_t index) except -1:
        if 2 * self.shared_count >= self.shared_slots:
            self.resize_shared(4 * self.shared_slots)
        self.slot_of(value)[0] = Entry(value, index)
        self.shared_count += 1
        return 0

    cdef inline bint memoize(self, PyObject* value) except -1:
        """Add the object that was just written to the memo, if it can occur again."""
        if Py_REFCNT(value) == 1:
            return True
        self.share(value, self.memo_length)
        self.memo_length += 1
        return self.put(MEMOIZE, 0, 0)

    cdef inline bint refer(self, Py_ssize_t index) except -1:
        if index < 256:
            return self.put(BINGET, index, 1)
        return index <= INT32_MAX and self.put(LONG_BINGET, index, 4)

    # ---------------------------------------------------------------------------------- objects

    cdef bint write(self, PyObject* value, int depth) except -1:
        cdef Entry* entry
        if PyLong_CheckExact(value):
            return self.write_int(value)
        if PyFloat_CheckExact(value):
            return self.write_float(PyFloat_AS_DOUBLE(value))
        if value is Py_None:
            return self.put(NONE, 0, 0)
        if value is Py_True or value is Py_False:
            return self.put(NEWTRUE if value is Py_True else NEWFALSE, 0, 0)
        if Py_REFCNT(value) != 1:
            entry = self.slot_of(value)
            if entry.value is not NULL:
                return self.refer(entry.index)
        if PyUnicode_CheckExact(value):
            return self.write_str(value) and self.memoize(value)
        if depth == DEPTH_MAX:
            return False
        if PyDict_CheckExact(value):
            return self.write_dict(value, depth + 1)
        if PyTuple_CheckExact(value):
            return self.write_tuple(value, depth + 1)
        if PyList_CheckExact(value):
            return self.write_list(value, depth + 1)
        if PyBytes_CheckExact(value):
            return self.put_bytes(
                SHORT_BINBYTES, BINBYTES, PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value)
            ) and self.memoize(value)
        return False

    cdef bint write_int(self, PyObject* value) except -1:
        cdef int overflow
        cdef long long number = PyLong_AsLongLongAndOverflow(value, &overflow)
        cdef int size = 5
        if overflow:
            return False
        if 0 <= number < 256:
            return self.put(BININT1, number, 1)
        if 0 <= number < 65536:
            return self.put(BININT2, number, 2)
        if INT32_MIN <= number <= INT32_MAX:
            return self.put(BININT, number, 4)
        while size < 8 and number >> (8 * size - 1) not in (0, -1):
            size += 1
        # The length replaces a second opcode.
        return self.put(LONG1, 0, 0) and self.put(size, number, size)

    cdef bint write_float(self, double number) except -1:
        cdef char* target = self.extend(9)
        cdef uint64_t bits
        cdef int place
        memcpy(&bits, &number, 8)
        target[0] = BINFLOAT
        for place in range(8):
            target[8 - place] = <char>(bits >> (8 * place))
        return True

    cdef inline bint write_str(self, PyObject* value) except -1:
        if PyUnicode_IS_COMPACT_ASCII(value):
            return self.put_bytes(
                SHORT_BINUNICODE, BINUNICODE, PyUnicode_DATA(value), PyUnicode_GET_LENGTH(value)
            )
        return self.write_utf8(value)

    cdef bint write_utf8(self, PyObject* value) except -1:
        encoded = PyUnicode_AsEncodedString(value, b"utf-8", b"surrogatepass")
        return self.put_bytes(SHORT_BINUNICODE, BINUNICODE, encoded, len(encoded))

    cdef bint write_key(self, PyObject* key, int depth) except -1:
        """Write a dict key, or refer to an equal string that was written as a key."""
        if not (PyUnicode_CheckExact(key) and PyUnicode_IS_COMPACT_ASCII(key)):
            return self.write(key, depth)
        cdef size_t slot = <size_t>PyObject_Hash(key)
        cdef Entry* equal = &self.keys[slot % KEY_SLOTS]
        cdef Entry* same
        while equal.value is not NULL:
            if equal.value is key:
                return self.refer(equal.index)
            if _same_ascii(equal.value, key):
                break
            slot += 1
            equal = &self.keys[slot % KEY_SLOTS]
        if equal.value is NULL and self.key_count == KEYS_MAX:
            return self.write(key, depth)
        # Every occurrence of one string, as a key or as a value, must refer to one memo entry.
        if Py_REFCNT(key) != 1:
            same = self.slot_of(key)
            if same.value is not NULL:
                return self.refer(same.index)
            self.share(key, self.memo_length if equal.value is NULL else equal.index)
        if equal.value is not NULL:
            return self.refer(equal.index)
        equal[0] = Entry(key, self.memo_length)
        self.key_count += 1
        self.memo_length += 1
        return self.write_str(key) and self.put(MEMOIZE, 0, 0)

    cdef bint write_dict(self, PyObject* value, int depth) except -1:
        cdef Py_ssize_t position = 0, left = PyDict_GET_SIZE(value), count
        cdef PyObject* key
        cdef PyObject* item
        self.put(EMPTY_DICT, 0, 0)
        self.memoize(value)
        while left:
            count = min(left, GROUP_ITEMS)
            left -= count
            self.put(MARK, 0, 0)
            while count and PyDict_Next(value, &position, &key, &item):
                if not (self.write_key(key, depth) and self.write(item, depth)):
                    return False
                count -= 1
            self.put(SETITEMS, 0, 0)
        return True

    cdef bint write_items(self, PyObject** items, Py_ssize_t count, int depth) except -1:
        cdef Py_ssize_t index
        for index in range(count):
            if items[index] is NULL or not self.write(items[index], depth):
                return False
        return True

    cdef bint write_list(self, PyObject* value, int depth) except -1:
        cdef Py_ssize_t start = 0, length = PySequence_Fast_GET_SIZE(value), count
        self.put(EMPTY_LIST, 0, 0)
        self.memoize(value)
        while start < length:
            count = min(length - start, GROUP_ITEMS)
            self.put(MARK, 0, 0)
            if not self.write_items(PySequence_Fast_ITEMS(value) + start, count, depth):
                return False
            self.put(APPENDS, 0, 0)
            start += count
        return True

    cdef bint write_tuple(self, PyObject* value, int depth) except -1:
        cdef Py_ssize_t length = PySequence_Fast_GET_SIZE(value)
        cdef bint is_short = 1 <= length <= 3
        if not is_short:
            self.put(MARK, 0, 0)
        if not self.write_items(PySequence_Fast_ITEMS(value), length, depth):
            return False
        # A tuple enters the memo after its items. If it is there already, it is part of a cycle.
        if Py_REFCNT(value) != 1 and self.slot_of(value).value is not NULL:
            return False
        self.put(TUPLE1 + <int>length - 1 if is_short else TUPLE, 0, 0)
        return self.memoize(value)


def dumps(value):
    """Pickle plain data, or return None if `value` contains anything else.

    Instances of subclasses, ints beyond 64 bits, cycles through tuples and very deep objects are
    declined too.
    """
    cdef _Writer writer = _Writer.__new__(_Writer)
    cdef Py_ssize_t length
    writer.resize_shared(16)
    writer.extend(HEADER_BYTES)
    if not writer.write(<PyObject*>value, 0):
        return None
    writer.put(STOP, 0, 0)
    # Without a frame, a reader of a file would call `read` for every opcode.
    length, writer.length = writer.length, 0
    writer.put(PROTO, 5, 1)
    writer.put(FRAME, length - HEADER_BYTES, 8)
    return PyBytes_FromStringAndSize(writer.data, length)
