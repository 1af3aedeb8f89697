# cython: language_level=3, boundscheck=False, wraparound=False, auto_pickle=False
"""What is done for each record, compiled: fields of Rows, and copies of values.

The reference is Python's (`common/types.py`, `values.py`), which runs wherever this cannot be loaded;
tests hold one against the other. A value with parts that only Python knows how to copy is left to
it as a whole. This module imports nothing: `values.py` tells it what it has to know.
"""

cimport cython
from cpython.object cimport PyObject, PyObject_GenericGetAttr, PyTypeObject, Py_TYPE

cdef extern from "Python.h":
    Py_ssize_t Py_REFCNT(object)
    PyObject* PyDict_GetItemWithError(object, object) except? NULL
    PyObject* _PyType_Lookup(PyTypeObject*, object)
    object PyObject_GenericGetDict(object, void*)
    int PyObject_GenericSetDict(object, object, void*) except -1


# ------------------------------------------------------------------------------ fields of Rows

cdef type ROW = None
cdef object INSERT = None


def know_rows(type row, insert):
    """Take over the class `Row`, and the kind that a row has unless it is said otherwise."""
    global ROW, INSERT
    ROW, INSERT = row, insert


cdef class RowFields:
    """See `common/types.py`."""

    cdef public list _fields
    cdef public list _values
    cdef public object _row_kind

    def __init__(self, *args, **kwargs):
        if kwargs:
            if args:
                raise ValueError("a Row accepts positional or named values, not both")
            self._fields = list(kwargs)
            self._values = list(kwargs.values())
        else:
            self._values = list(args)
        self._row_kind = INSERT

    def __getattribute__(self, str name):
        cdef Py_ssize_t index
        if _PyType_Lookup(Py_TYPE(self), name) is not NULL:
            return PyObject_GenericGetAttr(self, name)
        if Py_TYPE(self).tp_dictoffset != 0:  # of a subclass, which may have attributes
            try:
                return PyObject_GenericGetAttr(self, name)
            except AttributeError:
                pass
        index = self._position(name)
        if index < 0:
            raise AttributeError(name)
        return self._values[<object>index]

    cdef Py_ssize_t _position(self, str name) except -2:
        """Where the field of that name is; -1 if there is none."""
        cdef Py_ssize_t index
        cdef list fields = self._fields
        if fields is not None:
            for index in range(len(fields)):
                if fields[index] is name:  # names are interned, as a rule
                    return index
            for index in range(len(fields)):
                if fields[index] == name:
                    return index
        return -1

    def __getitem__(self, item):
        cdef Py_ssize_t index
        if type(item) is not str:
            return self._values[item]
        if self._fields is None:
            raise ValueError(f"cannot access field {item!r}: the row has no field names")
        index = self._position(item)
        return self._values[<object>index if index >= 0 else self._fields.index(item)]

    def __iter__(self):
        return iter(self._values)

    def __len__(self):
        return len(self._values)


def rows_of(list names, values):
    """Rows that share a list of names, of lists of values that become theirs."""
    cdef list rows = []
    cdef RowFields row
    for fields in values:
        row = ROW.__new__(ROW)
        row._fields = names
        row._values = fields
        row._row_kind = INSERT
        rows.append(row)
    return rows


# -------------------------------------------------------------------------------------- copies

#: What `values.py` says of a class.
cdef enum:
    UNKNOWN_TO_US = 0  # only Python copies it
    PLAIN = 1  # its instances never change
    TUPLE = 2  # they change only with their items
    FROZEN = 3  # they change only with their attributes
    OBJECT = 4  # they are their attributes

cdef enum:
    LEVELS_MAX = 50  # Values nested deeper are left to Python.
    REFERENCES = 3  # To a part of a dict or list: its own, that of the copy, and a variable's.

cdef dict KINDS = {}
cdef object kind_of = None
cdef object own_by_python = None
cdef object bare = object.__new__
#: What stands for a copy that only Python can make.
cdef object UNKNOWN = object()


def know_classes(classify, own):
    """Take over what `values.py` knows.

    Args:
        classify: gives one of the numbers above for a class. It is asked once.
        own: copies what is unknown here.
    """
    global kind_of, own_by_python
    kind_of, own_by_python = classify, own


cdef int _kind(type kind) except -1:
    cdef PyObject* known = PyDict_GetItemWithError(KINDS, kind)
    if known is not NULL:
        return <object>known
    KINDS[kind] = kind_of(kind)
    return KINDS[kind]


cdef inline bint _is_usual(type kind):
    """Whether it is one of the plain types that most values have."""
    return kind is str or kind is int or kind is float or kind is bool or kind is type(None)


cdef bint _never_changes(value, int depth) except -1:
    cdef type kind = type(value)
    if _is_usual(kind):
        return True
    cdef int known = _kind(kind)
    if known == PLAIN:
        return True
    if depth == 0 or known == UNKNOWN_TO_US or known == OBJECT:
        return False
    if kind is tuple:
        for part in <tuple>value:
            if not _never_changes(part, depth - 1):
                return False
        return True
    for part in value if known == TUPLE else (<dict>PyObject_GenericGetDict(value, NULL)).values():
        if not _never_changes(part, depth - 1):
            return False
    return True


def is_immutable(value, int depth=4):
    """See `values.py`."""
    return _never_changes(value, depth)


def all_immutable(values, int depth=4):
    """See `values.py`."""
    if type(values) is list:
        for value in <list>values:
            if not _never_changes(value, depth):
                return False
        return True
    for value in values:
        if not _never_changes(value, depth):
            return False
    return True


@cython.final
@cython.freelist(8)
cdef class _Copies:
    """What was copied already: parts that are one stay one, and circles end."""

    cdef void* first
    cdef object copy_of_first
    cdef dict others

    cdef object get(self, value):
        if self.first is <void*>value:
            return self.copy_of_first
        return None if self.others is None else self.others.get(<size_t><void*>value)

    cdef void add(self, value, copied, bint is_elsewhere) except *:
        if not is_elsewhere:
            return  # nobody will ask
        if self.first is NULL:
            self.first, self.copy_of_first = <void*>value, copied
            return
        if self.others is None:
            self.others = {}
        self.others[<size_t><void*>value] = copied


cdef object _copied(value, _Copies copies, int level, bint is_elsewhere):
    """A value as it is now, copied as deep as it can change; or UNKNOWN.

    `is_elsewhere`: somebody refers to it beside the place it is copied for, perhaps another part.
    """
    cdef type kind = type(value)
    if _is_usual(kind):
        return value
    cdef int known = _kind(kind)
    if known == PLAIN:
        return value
    if level > LEVELS_MAX:
        return UNKNOWN
    if kind is tuple:
        return _copied_tuple(<tuple>value, copies, level)
    if known == TUPLE:
        return value if _never_changes(value, 4) else UNKNOWN
    if known == FROZEN and _never_changes(value, 4):
        return value
    if is_elsewhere:
        copied = copies.get(value)
        if copied is not None:
            return copied
    if kind is dict:
        copied = (<dict>value).copy()
        copies.add(value, copied, is_elsewhere)
        return _filled(<dict>value, <dict>copied, copies, level)
    if kind is list:
        copied = (<list>value)[:]
        copies.add(value, copied, is_elsewhere)
        return copied if _fill_list(<list>copied, copies, level) else UNKNOWN
    if kind is set:
        if not all_immutable(value):
            return UNKNOWN
        copied = (<set>value).copy()
        copies.add(value, copied, is_elsewhere)
        return copied
    if kind is ROW:
        copied = ROW.__new__(ROW)
        copies.add(value, copied, is_elsewhere)
        return _copied_row(<RowFields>value, <RowFields>copied, copies, level)
    if known == OBJECT or known == FROZEN:
        copied = bare(kind)
        copies.add(value, copied, is_elsewhere)
        held = <dict>PyObject_GenericGetDict(value, NULL)
        attributes = _filled(held, held.copy(), copies, level)
        if attributes is UNKNOWN:
            return UNKNOWN
        PyObject_GenericSetDict(copied, attributes, NULL)
        return copied
    return UNKNOWN


cdef object _copied_tuple(tuple value, _Copies copies, int level):
    cdef list changed = None
    cdef Py_ssize_t index
    for index in range(len(value)):
        part = value[index]
        # Here are two references to it, and one more in the list of changed items.
        is_elsewhere = Py_REFCNT(part) > 2 + (changed is not None)
        copied = _copied(part, copies, level + 1, is_elsewhere)
        if copied is not part:
            if copied is UNKNOWN:
                return UNKNOWN
            if changed is None:
                changed = list(value)
            changed[index] = copied
    if changed is None:
        return value
    copied = copies.get(value)  # it may be a part of itself
    if copied is None:
        copied = tuple(changed)
        copies.add(value, copied, True)
    return copied


cdef object _filled(dict value, dict copied, _Copies copies, int level):
    for key, part in value.items():
        if not _never_changes(key, 4):
            return UNKNOWN
        own_part = _copied(part, copies, level + 1, Py_REFCNT(part) > REFERENCES)
        if own_part is not part:
            if own_part is UNKNOWN:
                return UNKNOWN
            copied[key] = own_part
    return copied


cdef bint _fill_list(list copied, _Copies copies, int level) except -1:
    """Replace the items of a copy by copies of them; false if there is one that is unknown."""
    cdef Py_ssize_t index
    for index in range(len(copied)):
        part = copied[index]
        own_part = _copied(part, copies, level + 1, Py_REFCNT(part) > REFERENCES)
        if own_part is not part:
            if own_part is UNKNOWN:
                return False
            copied[index] = own_part
    return True


cdef object _copied_row(RowFields value, RowFields copied, _Copies copies, int level):
    copied._fields = value._fields
    copied._row_kind = value._row_kind
    copied._values = value._values[:]
    return copied if _fill_list(copied._values, copies, level) else UNKNOWN


def own(value):
    """See `values.py`."""
    if _is_usual(type(value)):
        return value
    copied = _copied(value, _Copies.__new__(_Copies), 0, True)
    return own_by_python(value) if copied is UNKNOWN else copied


def own_all(values):
    """See `values.py`."""
    if type(values) is not list:  # a batch may have its rows in a tuple
        values = list(values)
    return values if all_immutable(values) else [own(value) for value in values]
