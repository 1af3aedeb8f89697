"""Large ordered collections in the state of one key, as B+ trees with access by position.

A batch reads and writes only the nodes that it needs. A range of RocksDB rows would not suffice: it
has no positions, and a seek has to skip all rows that were deleted since the last compaction.

The leaves contain the entries. An inner node has a lower bound, a page number and a size for each
child. The *size* is the number of positions below the child, which is usually one per entry.

                     keys   a  d  m
                     pages  1  3  2     the root
                     sizes  3  2  3
                 +----------+  |  +----------+
              page 1         page 3        page 2
    keys      a b c           d f          m p x
    position  0 1 2           3 4          5 6 7

- By key (`_find`): the last bound up to "f" is "d", so "f" belongs to page 3.
- By position (`_locate`): the children start at 0, 3 and 5, so position 6 is offset 1 of page 2.

A change descends to a leaf, modifies it in place, and repairs the path to the root (`_changed`). An
overfull node is split evenly, and an empty node is removed. Sparse nodes are not rebalanced, so the
height is logarithmic in the number of insertions (Sen and Tarjan, "Deletion without rebalancing in
multiway search trees", 2014).

State layout, which savepoints contain:

- A leaf is stored as `(keys, values, [])`, and an inner node as `(keys, pages, sizes)`.
- Each node except the root is a *page*: an entry of a map state (`Entries`) under its page number.
- The root is in the `Handle` that `save` returns, which the caller stores in its state value. The
  handle's header is `(size, last page number, root)`.

Pages are overwritten in place, so the first change invalidates the old handle, and the caller must
then store the result of `save`. Changes are buffered, but any later access, even a read, may write
them early (`_limit_memory`). A tree that is only read writes nothing, and its handle remains valid.

Invariants between operations, which `check_invariants` verifies:

1. All leaves have the same depth, and each page has one parent.
2. A node has at most `PAGE_SIZE` keys. No page is empty, and an inner root has several children.
3. The sizes in the inner nodes and the size of the tree are exact.
4. A child's bound is its first key, except for the leaves of `SortedCounts`.
5. In a sorted tree, the keys ascend strictly. A leaf's bound is greater than all keys of earlier
   leaves, and at most the leaf's first key. The leftmost leaf is exempt, because no search uses its
   bound. `SortedCounts` can insert a smaller key there without lowering the bound.
6. An open page that differs from its stored form is among the buffered changes.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import accumulate, chain, islice, pairwise
from operator import attrgetter, mul
from typing import Any, ClassVar, Final, final

from flowyarn.table.functions.canonical_values import canonical, from_canonical, order_key
from flowyarn.table.runtime.stateful import collections
from flowyarn.table.runtime.stateful.collections import Entries, Handle, StoredCollection, StoredMap

#: The *canonical form* of a SQL value is hashable, and equal for equal values, including NaN.
#: The form of NaN is the singleton `...`, so `is` also recognizes it after unpickling.
NAN_FORM: Final = canonical(math.nan)

#: The number of pages that a tree keeps open.
_OPEN_PAGES_MAX: Final = 2_048
_SERIAL_BYTES: Final = 8
#: Makes a serial number unsigned, so that its big-endian bytes sort like the number.
_SERIAL_BIAS: Final = 2**63


@final
@dataclass(slots=True)
class Leaf:
    """A node with entries. `values` is parallel to `keys`, or empty if the tree has only keys."""

    keys: list[Any]
    values: list[Any]

    def stored(self) -> tuple[list[Any], ...]:
        """Return the node in its state layout, without copying its lists."""
        return self.keys, self.values, []

    def sliced(self, part: slice) -> Leaf:
        """Return a new leaf with a range of the entries."""
        return Leaf(self.keys[part], self.values[part])


@final
@dataclass(slots=True)
class Inner:
    """A node with children, which three parallel lists describe.

    Attributes:
        keys: The lower bound of each child.
        starts: Caches the position of each child within this node. It is not stored.
    """

    keys: list[Any]
    pages: list[int]
    sizes: list[int]
    starts: list[int] | None = None

    def stored(self) -> tuple[list[Any], ...]:
        """Return the node in its state layout, without copying its lists."""
        return self.keys, self.pages, self.sizes

    def sliced(self, part: slice) -> Inner:
        """Return a new node with a range of the children."""
        return Inner(self.keys[part], self.pages[part], self.sizes[part])

    def replace(self, part: slice, other: Inner) -> None:
        """Replace a range of children with all children of another node."""
        self.keys[part], self.pages[part], self.sizes[part] = other.keys, other.pages, other.sizes
        self.starts = None


Node = Leaf | Inner
#: The inner nodes from the root to a leaf, each with the index of the chosen child.
Path = list[tuple[Inner, int]]


def _even_parts(length: int, length_max: int) -> list[slice]:
    """Divide a sequence evenly into as few parts as possible.

    >>> ["abcdefg"[part] for part in _even_parts(7, length_max=3)]
    ['ab', 'cd', 'efg']
    """
    count = math.ceil(length / length_max)
    return [slice(length * n // count, length * (n + 1) // count) for n in range(count)]


class Tree(StoredCollection):
    """A B+ tree. A subclass descends to a leaf, changes it in place, and calls `_changed`."""

    kind = "tree"
    #: Whether invariant 5 applies. An unsorted tree is a list of its keys.
    _is_sorted: ClassVar[bool] = False
    #: Whether invariant 4 applies to the leaves.
    _has_exact_bounds: ClassVar[bool] = True

    def __init__(self, entries: Entries, handle: Handle | None = None) -> None:
        super().__init__(entries, handle)
        size, last_page, root = (0, 0, ((), (), ())) if handle is None else handle.header
        self._size: int = size
        self._last_page: int = last_page
        keys, contents, sizes = map(list, root)
        self._root: Node = Inner(keys, contents, sizes) if sizes else Leaf(keys, contents)
        #: The *open* pages, which were read or created since the last `save`.
        self._pages: dict[int, Node] = {}
        #: The pages that `save` must write. None deletes a page.
        self._changes: dict[int, Node | None] = {}
        #: The numbers of deleted pages, for reuse. This list is not stored.
        self._free: list[int] = []

    def __len__(self) -> int:
        return self._size

    def save(self, key: Any) -> Handle:
        if self._changes:
            pages = {number: node and node.stored() for number, node in self._changes.items()}
            self.entries.put(self._own_address(key), pages)
        self._pages, self._changes = {}, {}
        root = tuple(map(tuple, self._root.stored()))
        return Handle(self.kind, self.address, (self._size, self._last_page, root))

    def _find(self, key: Any) -> tuple[Path, Leaf, int]:
        """Return the path and the leaf for a key, and the number of smaller keys in that leaf."""
        self._limit_memory()
        node, path = self._root, []
        while type(node) is Inner:
            # The first child also takes the keys below its bound, so the search starts at 1.
            child = bisect_right(node.keys, key, 1) - 1
            path.append((node, child))
            number = node.pages[child]
            node = self._pages.get(number) or self._page(number)
        return path, node, bisect_left(node.keys, key)

    def _locate(self, position: int, overwritten: int = 0) -> tuple[Path, Leaf, int]:
        """Return the path and the leaf for a position, and the offset within that leaf.

        Args:
            overwritten: If not 0, the call is destructive. It prepares a slice assignment of
                `PagedList`, a tree without values, by merging this number of positions into the
                returned leaf. Their keys may be lost. The caller must replace or delete all of
                them, and then call `_changed`.
        """
        self._limit_memory()
        node, path = self._root, []
        while type(node) is Inner:
            if (starts := node.starts) is None:
                starts = node.starts = [0, *accumulate(node.sizes[:-1])]
            child = bisect_right(starts, position) - 1
            if overwritten and (end := bisect_left(starts, position + overwritten)) > child + 1:
                self._merge_children(node, child, end)
            path.append((node, child))
            position -= starts[child]
            number = node.pages[child]
            node = self._pages.get(number) or self._page(number)
        return path, node, position

    def _outer_leaf(self, *, last: bool) -> tuple[Path, Leaf]:
        """Return the first or the last leaf with its path."""
        node, path = self._root, []
        while type(node) is Inner:
            child = len(node.pages) - 1 if last else 0
            path.append((node, child))
            node = self._page(node.pages[child])
        return path, node

    def _leaves_after(self, path: Path) -> Iterator[Leaf]:
        """Yield the leaves to the right of a path, in order."""
        stack: list[int] = []  # the leftmost unvisited page is on top
        for parent, child in path:
            stack += reversed(parent.pages[child + 1 :])
        while stack:
            self._limit_memory()
            node = self._page(stack.pop())
            if type(node) is Inner:
                stack += reversed(node.pages)
            else:
                yield node

    def _changed(self, path: Path, leaf: Leaf, growth: int) -> int:
        """Restore the invariants from a changed leaf up, and return the leaf's first position.

        Args:
            growth: The number of positions that the leaf has gained, which may be negative.
        """
        self._size += growth
        node: Node = leaf
        position, page_size = 0, collections.PAGE_SIZE
        for parent, child in reversed(path):
            position += sum(parent.sizes[:child])
            if 0 < len(node.keys) <= page_size:
                self._changes[parent.pages[child]] = node
                parent.keys[child] = node.keys[0]
                parent.sizes[child] += growth
                parent.starts = None
            else:  # an overfull node becomes several pages, and an empty node becomes none
                self._delete_page(parent.pages[child])
                parent.replace(slice(child, child + 1), self._split(node))
            node = parent
        if not 1 < len(node.keys) <= page_size:
            self._adjust_height()
        return position

    def _adjust_height(self) -> None:
        """Add levels above an overfull root, and remove roots with fewer than two children."""
        root = self._root
        while len(root.keys) > collections.PAGE_SIZE:
            root = self._split(root)
        while type(root) is Inner and len(root.pages) <= 1:
            root = self._delete_page(root.pages[0]) if root.pages else Leaf([], [])
        self._root = root

    def _split(self, node: Node) -> Inner:
        """Distribute the contents of a node among new pages, and return a parent for them."""
        parent = Inner([], [], [])
        for part in _even_parts(len(node.keys), collections.PAGE_SIZE):
            child = node.sliced(part)
            parent.keys.append(child.keys[0])
            parent.pages.append(self._add_page(child))
            parent.sizes.append(sum(child.sizes) if type(child) is Inner else self._size_of(child))
        return parent

    def _merge_children(self, parent: Inner, first: int, end: int) -> None:
        """Concatenate the children in `range(first, end)` in the page of the first.

        The caller of `_locate` overwrites the middle leaves entirely, so they are not read. To
        replace positions 2 to 5 in the module's example, page 1 becomes `a b c None None m p x`.
        """
        merged = self._page(parent.pages[first])
        if type(merged) is Leaf:
            for child in range(first + 1, end - 1):
                self._pages[parent.pages[child]] = Leaf([None] * parent.sizes[child], [])
        for sibling in map(self._delete_page, parent.pages[first + 1 : end]):
            merged.keys += sibling.keys
            if type(merged) is Inner and type(sibling) is Inner:
                merged.pages += sibling.pages
                merged.sizes += sibling.sizes
                merged.starts = None
        bound, number, size = parent.keys[first], parent.pages[first], sum(parent.sizes[first:end])
        parent.replace(slice(first, end), Inner([bound], [number], [size]))

    def _size_of(self, leaf: Leaf) -> int:
        """Return the number of positions that a leaf occupies."""
        return len(leaf.keys)

    def _page(self, number: int) -> Node:
        """Return a page, and open it if necessary."""
        if (node := self._pages.get(number)) is None:
            assert self.address is not None, "the pages of an unsaved tree must be open"
            ((keys, contents, sizes),) = self.entries.get(self.address, (number,))
            if self.entries.is_shared:  # a running snapshot may refer to the stored lists
                keys, contents, sizes = list(keys), list(contents), list(sizes)
            node = Inner(keys, contents, sizes) if sizes else Leaf(keys, contents)
            self._pages[number] = node
        return node

    def _add_page(self, node: Node) -> int:
        """Create a page, and return its number."""
        if self._free:
            number = self._free.pop()
        else:
            number = self._last_page = self._last_page + 1
        self._pages[number] = self._changes[number] = node
        return number

    def _delete_page(self, number: int) -> Node:
        """Delete a page, and return its contents."""
        node = self._page(number)
        del self._pages[number]
        self._changes[number] = None
        self._free.append(number)
        return node

    def _limit_memory(self) -> None:
        """Write and close all pages if too many are open. No change may be in progress.

        A tree learns its state key when it first saves a page, and has no limit until then.
        """
        if len(self._pages) >= _OPEN_PAGES_MAX and self.address is not None:
            state_key, _ = self.address
            self.save(state_key)

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring. Only tests call this method."""
        open_pages = self._pages
        self._pages = {number: node for number, node in self._changes.items() if node}
        for number, node in open_pages.items():
            assert self._page(number).stored() == node.stored(), "a change would not be saved"
        self._pages = dict(open_pages)
        assert type(self._root) is Leaf or len(self._root.pages) > 1, "the root is redundant"
        self._check_leaves(self._checked_leaves())
        self._pages = open_pages

    def _checked_leaves(self) -> list[tuple[Any, Leaf]]:
        """Check the tree level by level, and return the leaves with their bounds."""
        level: list[tuple[Any, Node, int]] = [(None, self._root, self._size)]
        leaves, numbers = [], list(self._free)
        while level:
            assert len({type(node) for _, node, _ in level}) == 1, "the leaves differ in depth"
            children: list[tuple[Any, Node, int]] = []
            for bound, node, size in level:
                assert len(node.keys) <= collections.PAGE_SIZE, "a node is overfull"
                if node is not self._root:
                    assert node.keys, "a page is empty"
                    if self._has_exact_bounds or type(node) is Inner:
                        assert canonical(bound) == canonical(node.keys[0]), "a bound is stale"
                if type(node) is Inner:
                    assert size == sum(node.sizes), "the size of an inner node is wrong"
                    assert node.starts in (None, [0, *accumulate(node.sizes[:-1])]), "stale starts"
                    children += zip(node.keys, map(self._page, node.pages), node.sizes, strict=True)
                    numbers += node.pages
                else:
                    assert size == self._size_of(node), "the size of a leaf is wrong"
                    leaves.append((bound, node))
            level = children
        assert len(set(numbers)) == len(numbers), "a page number is used twice"
        return leaves

    def _check_leaves(self, leaves: list[tuple[Any, Leaf]]) -> None:
        if self._is_sorted:
            for _, leaf in leaves:
                assert all(low < high for low, high in pairwise(leaf.keys)), "a leaf is unsorted"
            for (_, previous), (bound, leaf) in pairwise(leaves):
                assert previous.keys[-1] < bound <= leaf.keys[0], "a bound misdirects searches"


class SortedMap(Tree):
    """A map with comparable keys and immutable values, which can also be accessed by position.

    The 65th key splits the root, and key 400 is then at offset 8 of the second leaf:

    >>> tree = SortedMap(entries=None)
    >>> positions = [tree.put(key, str(key)) for key in range(0, 650, 10)]
    >>> tree._root
    Inner(keys=[0, 320], pages=[1, 2], sizes=[32, 33], starts=None)
    >>> tree.position(400), tree.item(32 + 8)
    (40, (400, '400'))
    """

    kind = "sorted map"
    _is_sorted = True

    def position(self, key: Any) -> int:
        """Return the number of smaller keys."""
        path, _, offset = self._find(key)
        return offset + sum([sum(node.sizes[:child]) for node, child in path])

    def put(self, key: Any, value: Any) -> int:
        """Add or replace an entry, and return its position."""
        path, leaf, offset = self._find(key)
        if offset < len(leaf.keys) and leaf.keys[offset] == key:
            leaf.values[offset] = value
            return offset + self._changed(path, leaf, 0)
        leaf.keys.insert(offset, key)
        leaf.values.insert(offset, value)
        return offset + self._changed(path, leaf, 1)

    def pop(self, key: Any) -> tuple[int, Any]:
        """Remove an existing entry, and return its position and its value."""
        path, leaf, offset = self._find(key)
        removed, value = leaf.keys.pop(offset), leaf.values.pop(offset)
        assert removed == key, "the key must exist"
        return offset + self._changed(path, leaf, -1), value

    def truncate(self, size: int) -> None:
        """Remove the entries from a position on."""
        while self._size > size:
            path, leaf, offset = self._locate(size)
            count = len(leaf.keys) - offset
            del leaf.keys[offset:], leaf.values[offset:]
            self._changed(path, leaf, -count)

    def item(self, position: int) -> tuple[Any, Any]:
        """Return the key and the value at a position, which may be negative as for a list."""
        _, leaf, offset = self._locate(range(self._size)[position])
        return leaf.keys[offset], leaf.values[offset]

    def values(self, start: int = 0) -> Iterator[Any]:
        """Iterate over the values from a position on. The map must not change meanwhile."""
        path, leaf, offset = self._locate(start)
        further = map(attrgetter("values"), self._leaves_after(path))
        return chain(leaf.values[offset:], chain.from_iterable(further))


class SortedList(StoredCollection):
    """Values in the order of their sort keys, and then of their arrival.

    The values are in a `SortedMap` by *place*, which is the sort key followed by a unique serial
    number. No sort key may be a proper prefix of another. An index links the places of equal values
    in ascending order, so that a removal does not search among ties. After inserting x, y, x and x
    with the sort key k, the two maps are:

        values  k1 -> x, k2 -> y, k3 -> x, k4 -> x
        index   (x,) -> (k1, k4), (y,) -> (k2, k2)    the head and the tail, by canonical form
                k1 -> k3, k3 -> k4                    the next place of an equal value

    The 1-tuple distinguishes a `bytes` value from a place. The handle's header is
    `(last serial number, handle of the values, handle of the index)`.
    """

    kind = "sorted list"

    def __init__(self, entries: Entries, handle: Handle | None = None) -> None:
        super().__init__(entries, handle)
        self._serial: int
        self._serial, values, index = (0, None, None) if handle is None else handle.header
        self._values, self._index = SortedMap(entries, values), StoredMap(entries, index)

    def save(self, key: Any) -> Handle:
        parts = self._values.save(key), self._index.save(key)
        return Handle(self.kind, None, (self._serial, *parts))

    def __len__(self) -> int:
        return len(self._values)

    def __iter__(self) -> Iterator[Any]:
        return self._values.values()

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, int):
            _, value = self._values.item(index)
            return value
        positions = range(len(self))[index]
        assert positions.step == 1, "slices with a step are not supported"
        return list(islice(self._values.values(positions.start), len(positions)))

    def position(self, sort_key: bytes) -> int:
        """Return the number of values with a smaller sort key."""
        return self._values.position(sort_key)

    def insert(
        self, value: Any, sort_key: bytes = b"", *, first: bool = False, removable: bool = True
    ) -> int:
        """Insert a value, and return its position. Equal values must have equal sort keys.

        Args:
            first: Whether the value precedes those with the same sort key. Its serial number is
                then negated.
            removable: Whether to index the value for `discard`. It must be the same for all values
                of a list. Only a list without an index supports `truncate`.
        """
        self._serial += 1
        serial = _SERIAL_BIAS + (-self._serial if first else self._serial)
        place = sort_key + serial.to_bytes(_SERIAL_BYTES)
        if removable:
            index, name = self._index, (canonical(value),)
            if (ends := index.get(name)) is None:
                index[name] = place, place
            else:
                head, tail = ends
                if first:
                    index[name] = place, tail
                    index[place] = head
                else:
                    index[name] = head, place
                    index[tail] = place
        return self._values.put(place, value)

    #: For aggregate kernels, which expect a `list`. It appends only if no value has a sort key.
    append = insert

    def extend(self, values: Iterable[Any]) -> None:
        """Append values without sort keys."""
        for value in values:
            self.insert(value)

    def discard(self, value: Any) -> tuple[int, Any] | None:
        """Remove the first equal value. Return its position and the value, if there is one."""
        index, name = self._index, (canonical(value),)
        if (ends := index.get(name)) is None:
            return None
        head, tail = ends
        if head == tail:
            del index[name]
        else:
            index[name] = index.get(head), tail
            del index[head]
        return self._values.pop(head)

    def truncate(self, size: int) -> None:
        """Remove the values from a position on, which must not be indexed."""
        self._values.truncate(size)

    def check_invariants(self) -> None:
        """Assert that the tree is valid, and that the index links either all values or none."""
        self._values.check_invariants()
        places_by_form: dict[Any, list[bytes]] = {}
        for place, value in map(self._values.item, range(len(self))):
            places_by_form.setdefault(canonical(value), []).append(place)
        links: dict[Any, Any] = {}
        for form, places in places_by_form.items():
            links[(form,)] = places[0], places[-1]
            links.update(pairwise(places))
        assert dict(self._index.items()) in ({}, links), "the index does not match the values"


class SortedCounts(Tree):
    """A map from canonical forms to non-zero counts, with the positive counts in SQL's order.

    The tree has the positive counts. An unordered map has the negative counts, which result from
    unmatched retractions, and the count of NaN, which Python cannot order. No form is in both.

    An entry occupies `count * _weight(key)` positions. The weight is 0 by default, so most changes
    affect no size and rewrite only a leaf. The leaf's bound may then differ from its first key.
    The subclass for PERCENTILE has positive weights, so that `_locate` finds the value of a rank.

    The handle's header is `(number of entries in the tree, handle of the tree, handle of the map)`.
    """

    kind = "sorted counts"
    _is_sorted = True
    _has_exact_bounds = False

    def __init__(self, entries: Entries, handle: Handle | None = None) -> None:
        self._tree_entries: int
        self._tree_entries, tree, unordered = (0, None, None) if handle is None else handle.header
        super().__init__(entries, tree)
        self._unordered = StoredMap(entries, unordered)

    def save(self, key: Any) -> Handle:
        header = self._tree_entries, super().save(key), self._unordered.save(key)
        return Handle(self.kind, None, header)

    def __len__(self) -> int:
        return self._tree_entries + len(self._unordered)

    def get(self, form: Any, default: int = 0) -> Any:
        """Return the count of a value."""
        if form is not NAN_FORM:
            _, leaf, offset = self._find(key := self._key_of(form))
            if offset < len(leaf.keys) and leaf.keys[offset] == key:
                return leaf.values[offset]
        return self._unordered.get(form, default) if self._unordered else default

    def __setitem__(self, form: Any, count: int) -> None:
        if form is NAN_FORM:
            self._unordered[form] = count or None  # None deletes the entry
        elif count < 0:
            self._unordered[form] = count
            self._set_in_tree(self._key_of(form), 0)
        else:
            if self._unordered and self._unordered.get(form):
                del self._unordered[form]
            self._set_in_tree(self._key_of(form), count)

    def __delitem__(self, form: Any) -> None:
        self[form] = 0

    def _set_in_tree(self, key: Any, count: int) -> None:
        """Store a positive count, or remove the key if the count is 0."""
        path, leaf, offset = self._find(key)
        keys, counts = leaf.keys, leaf.values
        old_count = counts[offset] if offset < len(keys) and keys[offset] == key else 0
        if old_count and count:
            counts[offset] = count
        elif count:
            keys.insert(offset, key)
            counts.insert(offset, count)
            self._tree_entries += 1
        elif old_count:
            del keys[offset], counts[offset]
            self._tree_entries -= 1
        else:
            return
        growth = (count - old_count) * self._weight(key)
        if path and not growth and 0 < len(keys) <= collections.PAGE_SIZE:
            parent, child = path[-1]
            self._changes[parent.pages[child]] = leaf  # the inner nodes remain valid
        else:
            self._changed(path, leaf, growth)

    def items(self) -> Iterator[tuple[Any, int]]:
        """Iterate over the forms and their counts."""
        path, first_leaf = self._outer_leaf(last=False)
        for leaf in chain([first_leaf], self._leaves_after(path)):
            yield from zip(map(_form_of, leaf.keys), leaf.values, strict=True)
        yield from self._unordered.items()

    def least(self) -> Any:
        """Return the least value with a positive count, or None."""
        if not self._tree_entries:
            return math.nan if self.get(NAN_FORM) > 0 else None
        _, leaf = self._outer_leaf(last=False)
        return from_canonical(_form_of(leaf.keys[0]))

    def greatest(self) -> Any:
        """Return the greatest value with a positive count, or None. NaN exceeds all numbers."""
        if self.get(NAN_FORM) > 0:
            return math.nan
        _, leaf = self._outer_leaf(last=True)
        return from_canonical(_form_of(leaf.keys[-1])) if leaf.keys else None

    def _size_of(self, leaf: Leaf) -> int:
        return sum(map(mul, map(self._weight, leaf.keys), leaf.values))

    def _weight(self, key: Any) -> int:
        """Return the number of positions that each occurrence of a value occupies."""
        return 0

    def _key_of(self, form: Any) -> Any:
        """Return the form itself, or `(sort key, form)` for a nested value."""
        return (order_key(from_canonical(form)), form) if type(form) in (tuple, frozenset) else form

    def _check_leaves(self, leaves: list[tuple[Any, Leaf]]) -> None:
        super()._check_leaves(leaves)
        forms = {_form_of(key) for _, leaf in leaves for key in leaf.keys}
        assert len(forms) == self._tree_entries, "the number of entries is wrong"
        assert all(count > 0 for _, leaf in leaves for count in leaf.values), "a count is below 1"
        for form, count in self._unordered.items():
            assert form not in forms and (count < 0 or form is NAN_FORM), "a count is misplaced"


def _form_of(key: Any) -> Any:
    """Return the inverse of `SortedCounts._key_of`."""
    if type(key) is not tuple:
        return key
    _, form = key
    return form
