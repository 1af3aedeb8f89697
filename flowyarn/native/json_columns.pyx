# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True, auto_pickle=False
"""Compiled parser of JSON messages and change events into Arrow columns.

`formats/json/decoder.py` defines the result. This module declines a message unless it is certain
of the same result, so it never reports an error. `formats/json/columnar.py` describes the columns.

Each message is read in two passes. The scanner validates the untrusted bytes and splits them into
tokens. The converters then append tokens to columns. A declined message is truncated from them.

The input is untrusted: run `scripts/fuzz` after every change.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_CheckExact, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Free
from libc.math cimport INFINITY, NAN, fabs, isnan, signbit
from libc.stdint cimport int8_t, int16_t, int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport calloc, free, malloc, realloc, strtod
from libc.string cimport memchr, memcmp, memcpy, memset, strlen

cdef extern from *:
    """
    #if __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__
    #error "the JSON scanner needs a little-endian machine"
    #endif

    /* The index of the first quote, backslash or non-ASCII byte among eight bytes, or else 8. */
    static inline int plain_prefix(const unsigned char *text) {
        const unsigned long long ones = 0x0101010101010101ULL;
        unsigned long long word, hits;
        memcpy(&word, text, 8);
        hits = (((word ^ ones * 0x22) - ones) | ((word ^ ones * 0x5C) - ones) | word) & ones * 0x80;
        return hits ? __builtin_ctzll(hits) >> 3 : 8;
    }
    """
    int plain_prefix(const uint8_t* text) noexcept
    ctypedef long long int128 "__int128"
    char* PyOS_double_to_string(double value, char style, int precision, int flags, int* kind)
    void PyErr_Clear()

ctypedef const uint8_t* Bytes

cdef enum:
    DEPTH_MAX = 64
    MESSAGE_BYTES_MAX = 1 << 28
    # Up to these sizes, the row path neither rounds nor rejects a literal.
    NUMBER_BYTES_MAX = 80
    EXPONENT_DIGITS_MAX = 4
    # Room for a formatted number, with its padding and exponent.
    NUMBER_TEXT_BYTES = NUMBER_BYTES_MAX + 32
    # Keys that were crafted to collide must not cause quadratic time.
    PROBES_MAX = 64

cdef enum TokenKind:
    NULL_TOKEN, FALSE_TOKEN, TRUE_TOKEN, INTEGER_TOKEN, FLOAT_TOKEN, STRING_TOKEN
    ARRAY_TOKEN, OBJECT_TOKEN

cdef struct Text:
    Bytes start
    size_t size

# An array is followed by its elements, and an object by its keys and values in turn.
cdef struct Token:
    Bytes start  # of a literal, or of a string's valid UTF-8 without escapes
    uint32_t size  # in bytes, or the number of elements or members
    uint32_t span  # the number of tokens in the value, including this token
    TokenKind kind

cdef struct Buffer:
    uint8_t* start
    size_t size
    size_t capacity

# In the order of `KINDS`. The kinds from STRING to MAP have offsets.
cdef enum Kind:
    BOOLEAN, INTEGER, FLOATING, DECIMAL, DATE, TIME, TIMESTAMP, EPOCH
    STRING, BINARY, BIG_INTEGER, BIG_DECIMAL, ARRAY, MAP
    INSTANT, ROW

KINDS = (
    "boolean", "integer", "floating", "decimal", "date", "time", "timestamp", "epoch",
    "string", "binary", "big_integer", "big_decimal", "array", "map",
    "instant", "row",
)

# The values of `Notation` in `formats/json/columnar.py`.
cdef enum:
    SPACE = 1
    LETTER_T = 2
    LETTER_T_WITH_MICROS = 4
    NO_SECONDS = 8
    NO_ZONE = 16
    LETTER_Z = 32
    OFFSET = 64
    WHOLE_SECONDS = 128

cdef struct Column:
    Kind kind
    int width  # of an element of `values`, in bytes
    int precision, scale, notation
    int64_t maximum
    Text name
    Text member  # of a metadata field's object; `start` is NULL for the field itself
    bint in_payload
    int first_child  # relative to this column, so that a plan can be copied
    int child_count
    int field_count  # the children that are members of a ROW's object
    int* fields_by_hash  # -1 marks a free slot
    size_t hash_mask
    # The remaining members belong to one batch.
    const Token* source  # the value of this field in the current object
    size_t length, capacity
    uint8_t* valid  # one byte per value until the export
    uint8_t* values  # or offsets
    Buffer data

cdef struct State:
    bint requires_fields, ignores_errors, is_tree, has_decimals
    size_t offset_max
    # A `bytes` object has a zero byte here. It ends every token but a string, so only the scanner
    # of strings compares positions.
    Bytes end
    Token* tokens
    size_t token_count, token_capacity
    Buffer unescaped, text, keys
    size_t key_mask

# INVALID is certain to be an error on the row path. Only UNSURE may leave partial output.
cdef enum Outcome:
    STORED, IS_NULL, INVALID, UNSURE


cdef inline bint reserve(Buffer* buffer, size_t extra) noexcept:
    cdef size_t capacity = 2 * (buffer.size + extra)
    cdef void* start
    if buffer.size + extra <= buffer.capacity:
        return True
    start = realloc(buffer.start, capacity)
    if start == NULL:
        return False
    buffer.start, buffer.capacity = <uint8_t*>start, capacity
    return True


cdef bint write(Buffer* buffer, const void* start, size_t size) noexcept:
    if not reserve(buffer, size + 1):
        return False
    memcpy(buffer.start + buffer.size, start, size)
    buffer.size += size
    return True


cdef inline bint is_digit(uint8_t byte) noexcept:
    return c'0' <= byte <= c'9'


cdef inline bint has_text(const Token* token, Text text) noexcept:
    return token.size == text.size and memcmp(token.start, text.start, text.size) == 0


cdef inline bint is_word(const Token* token, const char* word, size_t size) noexcept:
    return token.size == size and memcmp(token.start, word, size) == 0


cdef inline size_t hash_of(Bytes start, size_t size) noexcept:
    cdef uint64_t code = 0
    cdef size_t index
    for index in range(size):
        code = (code + start[index]) * 0x9E3779B97F4A7C15ULL
    return code >> 32


# ------------------------------------------------------------------------------------- Scanner
# Each `scan_` function returns the position after its input, or NULL to decline the message.

cdef inline Bytes skip_whitespace(Bytes at) noexcept:
    while at[0] <= c' ' and (at[0] == c' ' or at[0] == c'\n' or at[0] == c'\r' or at[0] == c'\t'):
        at += 1
    return at


cdef inline Token* new_token(State* state) noexcept:
    cdef void* tokens
    if state.token_count == state.token_capacity:
        tokens = realloc(state.tokens, (2 * state.token_capacity + 64) * sizeof(Token))
        if tokens == NULL:
            return NULL
        state.tokens, state.token_capacity = <Token*>tokens, 2 * state.token_capacity + 64
    state.token_count += 1
    state.tokens[state.token_count - 1].span = 1
    return &state.tokens[state.token_count - 1]


cdef inline Bytes scan_multibyte(Bytes at) noexcept:
    """Skip a character, unless it is overlong, a surrogate or beyond U+10FFFF."""
    cdef uint8_t lead = at[0]
    if lead < 0xC2 or lead > 0xF4 or at[1] & 0xC0 != 0x80:
        return NULL
    if lead < 0xE0:
        return at + 2
    if at[2] & 0xC0 != 0x80 or (lead == 0xE0 and at[1] < 0xA0) or (lead == 0xED and at[1] > 0x9F):
        return NULL
    if lead < 0xF0:
        return at + 3
    if at[3] & 0xC0 != 0x80 or (lead == 0xF0 and at[1] < 0x90) or (lead == 0xF4 and at[1] > 0x8F):
        return NULL
    return at + 4


cdef int code_unit(Bytes at) noexcept:
    """Return the value of four hexadecimal digits, or -1."""
    cdef int value = 0, index
    for index in range(4):
        if is_digit(at[index]):
            value = value * 16 + at[index] - c'0'
        elif c'a' <= at[index] | 0x20 <= c'f':
            value = value * 16 + (at[index] | 0x20) - c'a' + 10
        else:
            return -1
    return value


cdef Bytes scan_escape(Buffer* output, Bytes at) noexcept:
    """Write the character of the escape sequence at `at`, which is shorter than the sequence."""
    cdef int code = at[1], low, size, index
    at += 2
    if code == c'u':
        code = code_unit(at)
        if code < 0 or 0xDC00 <= code <= 0xDFFF:
            return NULL
        at += 4
        if 0xD800 <= code <= 0xDBFF:
            low = code_unit(at + 2) if at[0] == c'\\' and at[1] == c'u' else -1
            if not 0xDC00 <= low <= 0xDFFF:
                return NULL
            code = 0x10000 + ((code - 0xD800) << 10) + low - 0xDC00
            at += 6
    elif code == c'n':
        code = c'\n'
    elif code == c'r':
        code = c'\r'
    elif code == c't':
        code = c'\t'
    elif code == c'b':
        code = 8
    elif code == c'f':
        code = 12
    elif code != c'"' and code != c'\\' and code != c'/':
        return NULL
    size = 1 if code < 0x80 else 2 if code < 0x800 else 3 if code < 0x10000 else 4
    for index in range(size - 1, 0, -1):
        output.start[output.size + index] = 0x80 | (code & 0x3F)
        code >>= 6
    output.start[output.size] = code if size == 1 else <uint8_t>(0xF00 >> size) | code
    output.size += size
    return at


cdef Bytes scan_unusual_string(State* state, Token* token, Bytes at) noexcept:
    """Continue `scan_string`. `unescaped` has room for the whole message, so it never moves."""
    cdef Buffer* output = &state.unescaped
    cdef size_t first = output.size
    cdef Bytes run = token.start
    while at[0] != c'"':
        if at[0] == c'\\':
            memcpy(output.start + output.size, run, at - run)
            output.size += at - run
            at = run = scan_escape(output, at)
        elif at[0] >= 0x80:
            at = scan_multibyte(at)
        elif at == state.end:
            return NULL
        else:
            at += plain_prefix(at) if state.end - at >= 8 else 1
        if at == NULL:
            return NULL
    if run == token.start:
        token.size = at - run
    else:
        memcpy(output.start + output.size, run, at - run)
        output.size += at - run
        token.start, token.size = output.start + first, output.size - first
    return at + 1


cdef inline Bytes scan_string(State* state, Token* token, Bytes at) noexcept:
    cdef int plain = 8
    at += 1
    token.kind, token.start = STRING_TOKEN, at
    while plain == 8 and state.end - at >= 8:
        plain = plain_prefix(at)
        at += plain
    if at[0] != c'"':
        return scan_unusual_string(state, token, at)
    token.size = at - token.start
    return at + 1


cdef inline Bytes scan_digits(Bytes at) noexcept:
    if not is_digit(at[0]):
        return NULL
    while is_digit(at[0]):
        at += 1
    return at


cdef inline Bytes scan_number(Token* token, Bytes at) noexcept:
    cdef Bytes exponent
    token.kind, token.start = INTEGER_TOKEN, at
    if at[0] == c'-':
        at += 1
    at = at + 1 if at[0] == c'0' else scan_digits(at)
    if at != NULL and at[0] == c'.':
        token.kind = FLOAT_TOKEN
        at = scan_digits(at + 1)
    if at != NULL and at[0] | 0x20 == c'e':
        token.kind = FLOAT_TOKEN
        exponent = at + (2 if at[1] == c'+' or at[1] == c'-' else 1)
        at = scan_digits(exponent)
        if at != NULL and at - exponent > EXPONENT_DIGITS_MAX:
            return NULL
    if at == NULL or at - token.start > NUMBER_BYTES_MAX:
        return NULL
    token.size = at - token.start
    return at


cdef inline Bytes scan_word(Token* token, Bytes at, const char* word, TokenKind kind) noexcept:
    cdef uint32_t size = 0
    while word[size]:
        if at[size] != word[size]:
            return NULL
        size += 1
    token.kind, token.start, token.size = kind, at, size
    return at + size


cdef Bytes scan_container(State* state, Bytes at, int depth) noexcept:
    """Scan the object or array that starts at `at`. Its token is the last token so far."""
    cdef size_t index = state.token_count - 1
    cdef bint is_object = at[0] == c'{'
    cdef uint8_t closer = c'}' if is_object else c']'
    cdef uint32_t count = 0
    cdef Token* token
    if depth > DEPTH_MAX:
        return NULL
    at = skip_whitespace(at + 1)
    while count or at[0] != closer:
        if is_object:
            token = new_token(state)
            if token == NULL or at[0] != c'"':
                return NULL
            at = scan_string(state, token, at)
            if at == NULL:
                return NULL
            at = skip_whitespace(at)
            if at[0] != c':':
                return NULL
            at = skip_whitespace(at + 1)
        token = new_token(state)
        if token == NULL:
            return NULL
        if at[0] == c'"':
            at = scan_string(state, token, at)
        elif at[0] == c'{' or at[0] == c'[':
            at = scan_container(state, at, depth + 1)
        elif at[0] == c'n':
            at = scan_word(token, at, "null", NULL_TOKEN)
        elif at[0] == c't':
            at = scan_word(token, at, "true", TRUE_TOKEN)
        elif at[0] == c'f':
            at = scan_word(token, at, "false", FALSE_TOKEN)
        else:
            at = scan_number(token, at)
        if at == NULL:
            return NULL
        count += 1
        at = skip_whitespace(at)
        if at[0] == closer:
            break
        if at[0] != c',':
            return NULL
        at = skip_whitespace(at + 1)
    token = &state.tokens[index]
    token.kind = OBJECT_TOKEN if is_object else ARRAY_TOKEN
    token.start, token.size, token.span = NULL, count, state.token_count - index
    return at + 1


cdef const Token* tokenize(State* state, Bytes message, size_t size) noexcept:
    """Return the message's object, or NULL. As in Flink, any content may follow the object."""
    state.end = message + size
    state.token_count = state.unescaped.size = 0
    message = skip_whitespace(message)
    if size > MESSAGE_BYTES_MAX or message[0] != c'{' or not reserve(&state.unescaped, size):
        return NULL
    if new_token(state) == NULL or scan_container(state, message, 1) == NULL:
        return NULL
    return state.tokens


cdef const Token* member(const Token* parent, Text name) noexcept:
    """Return the last value with a key, or NULL if it is missing or `parent` is not an object."""
    cdef const Token* value = NULL
    cdef const Token* key
    if parent == NULL or parent.kind != OBJECT_TOKEN:
        return NULL
    key = parent + 1
    for _ in range(parent.size):
        if has_text(key, name):
            value = key + 1
        key += 1 + key[1].span
    return value


cdef bint clear_keys(State* state, size_t count) noexcept:
    """Prepare the set that finds duplicates among `count` keys."""
    cdef size_t slots = 4
    while slots < 4 * count:
        slots *= 2
    if not reserve(&state.keys, slots * sizeof(Text)):
        return False
    memset(state.keys.start, 0, slots * sizeof(Text))
    state.key_mask = slots - 1
    return True


cdef bint add_new_key(State* state, Bytes start, size_t size) noexcept:
    cdef size_t code = hash_of(start, size), probe
    cdef Text* slot
    for probe in range(PROBES_MAX):
        slot = <Text*>state.keys.start + ((code + probe) & state.key_mask)
        if slot.start == NULL:
            slot.start, slot.size = start, size
            return True
        if slot.size == size and memcmp(slot.start, start, size) == 0:
            break
    return False


# ------------------------------------------------------------------------------------- Numbers

# The value is `digits` times ten to the power of `exponent`.
cdef struct Number:
    bint is_negative, is_integer
    int count, exponent
    uint64_t coefficient  # the value of `digits`, if `count` is at most 19
    char digits[NUMBER_TEXT_BYTES]  # without leading zeros, so zero has no digits

cdef double POWERS_OF_TEN[23]
POWERS_OF_TEN[:] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11,
    1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20, 1e21, 1e22,
]


cdef inline Bytes add_digits(Number* number, Bytes at, Bytes end) noexcept:
    cdef int count = number.count
    cdef uint64_t coefficient = number.coefficient
    while at < end and is_digit(at[0]):
        if count or at[0] != c'0':
            number.digits[count] = at[0]
            count += 1
            coefficient = coefficient * 10 + (at[0] - c'0')
        at += 1
    number.count, number.coefficient = count, coefficient
    return at


cdef bint parse_number(Number* number, Bytes at, size_t size) noexcept:
    """Parse a JSON number, which may also have a plus sign and leading zeros."""
    cdef Bytes end = at + size, first
    cdef int exponent = 0, sign = 1
    if not 0 < size <= NUMBER_BYTES_MAX:
        return False
    number.is_negative = at[0] == c'-'
    number.count = number.exponent = number.coefficient = 0
    first = at + (at[0] == c'-' or at[0] == c'+')
    at = add_digits(number, first, end)
    number.is_integer = at == end
    if first < at < end and at[0] == c'.':
        first = at + 1
        at = add_digits(number, first, end)
        number.exponent = first - at
    if first < at < end and at[0] | 0x20 == c'e':
        at += 1
        if at < end and (at[0] == c'-' or at[0] == c'+'):
            sign = -1 if at[0] == c'-' else 1
            at += 1
        first = at
        while at < end and is_digit(at[0]) and at - first < EXPONENT_DIGITS_MAX:
            exponent = exponent * 10 + at[0] - c'0'
            at += 1
        number.exponent += sign * exponent
    return first < at == end


cdef inline Outcome read_number(State* state, Number* number, const Token* token) noexcept:
    """Parse a quoted or unquoted number."""
    if not INTEGER_TOKEN <= token.kind <= STRING_TOKEN or token.size == 0:
        return INVALID
    if not parse_number(number, token.start, token.size):
        return UNSURE
    if number.count == 0:
        # Integers have no negative zero, and neither have the decimals of a tree.
        if token.kind == INTEGER_TOKEN or (token.kind == FLOAT_TOKEN and state.has_decimals):
            number.is_negative = False
    return STORED


cdef double to_double(Number* number) noexcept:
    cdef double value
    cdef int exponent = number.exponent
    if number.count <= 19 and number.coefficient <= 1ULL << 53 and -22 <= exponent <= 22:
        # Both operands are exact, so the result is rounded only once.
        value = <double>number.coefficient
        if exponent < 0:
            value /= POWERS_OF_TEN[-exponent]
        else:
            value *= POWERS_OF_TEN[exponent]
    elif number.count == 0:
        value = 0
    else:
        # Without a decimal point, the locale is irrelevant.
        number.digits[write_exponent(number.digits, number.count, exponent, False)] = 0
        value = strtod(number.digits, NULL)
    return -value if number.is_negative else value


cdef int write_exponent(char* text, int size, int exponent, bint has_plus) noexcept:
    """Append an exponent to the `size` bytes of `text`, and return the new size."""
    cdef int magnitude = max(exponent, -exponent), unit = 1
    text[size] = c'E'
    size += 1
    if exponent < 0 or has_plus:
        text[size] = c'-' if exponent < 0 else c'+'
        size += 1
    while unit * 10 <= magnitude:
        unit *= 10
    while unit:
        text[size] = c'0' + magnitude // unit % 10
        size += 1
        unit //= 10
    return size


cdef void strip_zeros(Number* number) noexcept:
    while number.count and number.digits[number.count - 1] == c'0':
        number.count -= 1
        number.exponent += 1
    if number.count == 0:
        number.exponent = 0


cdef bint write_number(Buffer* output, Number* number, bint is_java_double) noexcept:
    """Format a number like `str(Decimal)`, or like Java's `Double.toString`."""
    cdef char text[NUMBER_TEXT_BYTES]
    cdef int size = 0, count = max(number.count, 1), index
    cdef int point = count + number.exponent
    cdef bint is_plain = -3 < point <= 7 if is_java_double else number.exponent <= 0 and point > -6
    cdef int shown_point = point if is_plain else 1
    if number.is_negative:
        text[0] = c'-'
        size = 1
    for index in range(min(shown_point - 1, 0), max(count, shown_point + is_java_double)):
        if index == shown_point:
            text[size] = c'.'
            size += 1
        text[size] = number.digits[index] if 0 <= index < number.count else c'0'
        size += 1
    if not is_plain:
        size = write_exponent(text, size, point - 1, not is_java_double)
    return write(output, text, size)


cdef bint write_normalized(State* state, const Token* token) noexcept:
    """Write an unquoted number as Jackson does after parsing it."""
    cdef Number number
    cdef double value
    cdef char* shortest
    cdef bint is_parsed
    if read_number(state, &number, token) != STORED:
        return False
    if token.kind == INTEGER_TOKEN:
        return write_number(&state.text, &number, False)
    if not state.has_decimals:
        value = to_double(&number)
        if number.count and not 1e-300 < fabs(value) < INFINITY:
            return False
        if number.count > 15:  # fewer digits are the shortest notation already
            shortest = PyOS_double_to_string(value, c'r', 0, 0, NULL)
            if shortest == NULL:
                PyErr_Clear()
                return False
            is_parsed = parse_number(&number, <Bytes>shortest, strlen(shortest))
            PyMem_Free(shortest)
            if not is_parsed:
                return False
    strip_zeros(&number)
    return write_number(&state.text, &number, not state.has_decimals)


cdef inline Outcome read_integer(
    State* state, const Token* token, int64_t maximum, bint truncates, int64_t* value
) noexcept:
    cdef Number number
    cdef double real
    cdef Outcome outcome = read_number(state, &number, token)
    if outcome != STORED:
        return outcome
    if token.kind == FLOAT_TOKEN and truncates:
        real = to_double(&number)
        if not fabs(real) <= min(maximum, 1LL << 53):
            return UNSURE
        value[0] = <int64_t>real
        return STORED
    if not number.is_integer or number.count > 19:
        return UNSURE
    if number.coefficient > <uint64_t>maximum + number.is_negative:
        return UNSURE
    value[0] = <int64_t>(0 - number.coefficient if number.is_negative else number.coefficient)
    return STORED


cdef inline void store_integer(Column* column, int64_t value) noexcept:
    if column.width == 8:
        (<int64_t*>column.values)[column.length] = value
    elif column.width == 4:
        (<int32_t*>column.values)[column.length] = <int32_t>value
    elif column.width == 2:
        (<int16_t*>column.values)[column.length] = <int16_t>value
    else:
        (<int8_t*>column.values)[column.length] = <int8_t>value


cdef Outcome convert_floating(State* state, Column* column, const Token* token) noexcept:
    cdef Number number
    cdef double value
    cdef Outcome outcome = read_number(state, &number, token)
    if outcome == STORED:
        value = to_double(&number)
    elif outcome == INVALID:
        return INVALID
    elif is_word(token, "NaN", 3):
        value = NAN
    elif is_word(token, "Infinity", 8):
        value = INFINITY
    elif is_word(token, "-Infinity", 9):
        value = -INFINITY
    else:
        return UNSURE
    if column.width == 8:
        (<double*>column.values)[column.length] = value
    else:
        (<float*>column.values)[column.length] = <float>value
    return STORED


cdef Outcome convert_decimal(State* state, Column* column, const Token* token) noexcept:
    """Round half up. As in Flink, an overflow results in NULL."""
    cdef Number number
    cdef int128 value = 0
    cdef int size, index
    cdef bint has_only_nines = True
    cdef Outcome outcome = read_number(state, &number, token)
    if outcome != STORED:
        return outcome
    size = number.count + number.exponent + column.scale if number.count else 0
    if size > column.precision:
        return IS_NULL
    for index in range(size):
        value *= 10
        if index < number.count:
            value += number.digits[index] - c'0'
            has_only_nines &= number.digits[index] == c'9'
    if 0 <= size < number.count and number.digits[size] >= c'5':
        if has_only_nines and size == column.precision:
            return IS_NULL
        value += 1
    if number.is_negative:
        value = -value
    memcpy(column.values + 16 * column.length, &value, 16)
    return STORED


# ----------------------------------------------------------------------------- Dates and times

cdef int64_t FIRST_SECOND = -62135596800  # 0001-01-01 00:00:00
cdef int64_t LAST_SECOND = 253402300799  # 9999-12-31 23:59:59

cdef struct Time:
    int64_t seconds
    int nanos


cdef inline int two_digits(Bytes at) noexcept:
    """Return the value of two digits, or a number that exceeds every valid value."""
    if is_digit(at[0]) and is_digit(at[1]):
        return (at[0] - c'0') * 10 + at[1] - c'0'
    return 10000


cdef bint parse_date(Bytes at, int64_t* days) noexcept:
    """Parse ten bytes as days since the epoch."""
    cdef int year = two_digits(at) * 100 + two_digits(at + 2)
    cdef int month = two_digits(at + 5), day = two_digits(at + 8)
    cdef int last_day = 30 + (month + month // 8) % 2
    if month == 2:
        last_day = 28 + (year % 4 == 0 and (year % 100 != 0 or year % 400 == 0))
    if at[4] != c'-' or at[7] != c'-':
        return False
    if not (1 <= year <= 9999 and 1 <= month <= 12 and 1 <= day <= last_day):
        return False
    if month <= 2:  # a year that starts in March ends with the leap day
        year -= 1
        month += 12
    days[0] = year * 365 + year // 4 - year // 100 + year // 400
    days[0] += (153 * (month - 3) + 2) // 5 + day - 719469
    return True


cdef bint parse_time(Bytes at, Bytes end, int notation, Time* time) noexcept:
    """Parse a time of day and its zone, as the time since midnight in UTC."""
    cdef int hour, minute, second = 0, unit = 100000000
    if end - at < 5 or at[2] != c':':
        return False
    hour, minute = two_digits(at), two_digits(at + 3)
    at += 5
    time.nanos = 0
    if end - at >= 3 and at[0] == c':':
        second = two_digits(at + 1)
        at += 3
        if end - at >= 2 and at[0] == c'.' and is_digit(at[1]):
            at += 1
            while at < end and unit and is_digit(at[0]):
                time.nanos += (at[0] - c'0') * unit
                unit //= 10
                at += 1
    elif not notation & NO_SECONDS:
        return False
    if hour > 23 or minute > 59 or second > 59:
        return False
    time.seconds = hour * 3600 + minute * 60 + second
    if at == end:
        return notation & NO_ZONE
    if end - at == 1:
        return at[0] == c'Z' and notation & LETTER_Z
    if not notation & OFFSET or end - at != 6 or at[3] != c':':
        return False
    hour, minute = two_digits(at + 1), two_digits(at + 4)
    time.seconds += (hour * 3600 + minute * 60) * (1 if at[0] == c'-' else -1)
    return (at[0] == c'+' or at[0] == c'-') and hour <= 23 and minute <= 59


cdef bint parse_timestamp(const Token* token, int notation, Time* time) noexcept:
    cdef int64_t days
    cdef int separator = 0
    if token.size < 11 or not parse_date(token.start, &days):
        return False
    if token.start[10] == c' ':
        separator = SPACE
    elif token.start[10] == c'T':
        separator = LETTER_T | LETTER_T_WITH_MICROS if token.size == 26 else LETTER_T
    if not notation & separator:
        return False
    if not parse_time(token.start + 11, token.start + token.size, notation, time):
        return False
    time.seconds += days * 86400
    return FIRST_SECOND <= time.seconds <= LAST_SECOND


cdef Outcome convert_temporal(State* state, Column* column, const Token* token) noexcept:
    cdef Time time
    cdef int64_t days
    if token.kind != STRING_TOKEN or token.size == 0:
        return INVALID
    if column.kind == DATE:
        if token.size != 10 or not parse_date(token.start, &days):
            return UNSURE
        store_integer(column, days)
        return STORED
    if column.kind == TIME:
        if not parse_time(token.start, token.start + token.size, column.notation, &time):
            return UNSURE
    elif not parse_timestamp(token, column.notation, &time):
        return UNSURE
    if column.kind == INSTANT:
        return STORED if append_instant_parts(state, column, time.seconds, time.nanos) else UNSURE
    if column.notation & WHOLE_SECONDS:
        time.nanos = 0
    store_integer(column, time.seconds * 1000000 + time.nanos // 1000)
    return STORED


cdef bint append_instant_parts(State* state, Column* column, int64_t seconds, int nanos) noexcept:
    cdef Column* parts = column + column.first_child
    return append_integer(state, parts, seconds) and append_integer(state, parts + 1, nanos)


cdef Outcome convert_epoch(State* state, Column* column, const Token* token) noexcept:
    """Convert a number of units since the epoch. `scale` is the unit in microseconds."""
    cdef int64_t units, maximum = LAST_SECOND * 1000000 // column.scale
    cdef Outcome outcome = read_integer(state, token, maximum, False, &units)
    if outcome != STORED:
        return outcome
    if units * column.scale < FIRST_SECOND * 1000000:
        return UNSURE
    store_integer(column, units * column.scale)
    return STORED


# ------------------------------------------------------------------------------------- Strings

cdef inline int32_t* offsets(Column* column) noexcept:
    return <int32_t*>column.values


cdef inline Outcome store_bytes(State* state, Column* column, Bytes start, size_t size) noexcept:
    if column.data.size + size > state.offset_max or not reserve(&column.data, size):
        return UNSURE
    memcpy(column.data.start + column.data.size, start, size)
    column.data.size += size
    offsets(column)[column.length + 1] = <int32_t>column.data.size
    return STORED


cdef bint write_quoted(Buffer* output, const Token* token) noexcept:
    cdef const char* letters = "uuuuuuuubtnufruuuuuuuuuuuuuuuuuu"
    cdef char* at
    cdef uint8_t byte
    cdef size_t index
    if not reserve(output, 6 * <size_t>token.size + 2):
        return False
    at = <char*>output.start + output.size
    at[0] = c'"'
    at += 1
    for index in range(token.size):
        byte = token.start[index]
        if byte >= 0x20 and byte != c'"' and byte != c'\\':
            at[0] = byte
            at += 1
        elif byte >= 0x20 or letters[byte] != c'u':
            at[0], at[1] = c'\\', byte if byte >= 0x20 else letters[byte]
            at += 2
        else:
            at += snprintf(at, 7, "\\u%04X", byte)
    at[0] = c'"'
    output.size = <uint8_t*>at + 1 - output.start
    return True


cdef bint write_compact(State* state, const Token* token) noexcept:
    """Serialize a value to `state.text` as Jackson does."""
    cdef Buffer* output = &state.text
    cdef bint is_object = token.kind == OBJECT_TOKEN
    cdef const char* brackets = "[]"
    cdef const Token* child = token + 1
    cdef size_t index
    if token.kind == STRING_TOKEN:
        return write_quoted(output, token)
    if token.kind == INTEGER_TOKEN or token.kind == FLOAT_TOKEN:
        return write_normalized(state, token)
    if token.kind < ARRAY_TOKEN:
        return write(output, token.start, token.size)
    if is_object:
        brackets = "{}"
        if not clear_keys(state, token.size):
            return False
        for index in range(token.size):
            if not add_new_key(state, child.start, child.size):
                return False
            child += 1 + child[1].span
        child = token + 1
    if not write(output, brackets, 1):
        return False
    for index in range(token.size):
        if index and not write(output, b",", 1):
            return False
        if is_object:
            if not (write_quoted(output, child) and write(output, b":", 1)):
                return False
            child += 1
        if not write_compact(state, child):
            return False
        child += child.span
    return write(output, brackets + 1, 1)


cdef Outcome convert_to_text(State* state, Column* column, const Token* token) noexcept:
    """Convert a value other than a string to STRING, or a number to an unbounded type."""
    cdef Number number
    cdef Outcome outcome
    state.text.size = 0
    if column.kind == STRING:
        if token.kind == FLOAT_TOKEN and not state.is_tree:
            return store_bytes(state, column, token.start, token.size)
        if not write_compact(state, token):
            return UNSURE
    else:
        outcome = read_number(state, &number, token)
        if outcome != STORED:
            return outcome
        if column.kind == BIG_INTEGER and number.count == 0:
            number.is_negative = False
        if column.kind == BIG_INTEGER and not number.is_integer:
            return UNSURE
        if not write_number(&state.text, &number, False):
            return UNSURE
    return store_bytes(state, column, state.text.start, state.text.size)


cdef int8_t BASE64_VALUES[256]
memset(BASE64_VALUES, -1, 256)
cdef Bytes BASE64_LETTERS = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
cdef int letter_value
for letter_value in range(64):
    BASE64_VALUES[BASE64_LETTERS[letter_value]] = letter_value


cdef Outcome convert_binary(State* state, Column* column, const Token* token) noexcept:
    cdef size_t size = token.size, count = 0, index
    cdef uint32_t bits = 0
    cdef int value
    if token.kind != STRING_TOKEN:
        return IS_NULL if state.is_tree else INVALID
    state.text.size = 0
    if size % 4 or not reserve(&state.text, size + 1):
        return UNSURE
    while size and token.size - size < 2 and token.start[size - 1] == c'=':
        size -= 1
    for index in range(size):
        value = BASE64_VALUES[token.start[index]]
        if value < 0:
            return UNSURE
        bits = bits << 6 | <uint32_t>value
        if index % 4:
            state.text.start[count] = <uint8_t>(bits >> (6 - 2 * (index % 4)))
            count += 1
    return store_bytes(state, column, state.text.start, count)


cdef Outcome convert_boolean(State* state, Column* column, const Token* token) noexcept:
    cdef bint value = token.kind == TRUE_TOKEN
    cdef Bytes text = token.start
    if token.kind >= ARRAY_TOKEN and not state.is_tree:
        return INVALID
    if token.kind == STRING_TOKEN and token.size >= 4:
        if text[0] <= c' ' or text[token.size - 1] <= c' ':
            return UNSURE
        value = token.size == 4 and text[0] | 0x20 == c't' and text[1] | 0x20 == c'r'
        value = value and text[2] | 0x20 == c'u' and text[3] | 0x20 == c'e'
    column.values[column.length] = value
    return STORED


# ------------------------------------------------------------------------------------- Columns
# A `convert_` function stores a value at `column.length`, for which the caller has made room.
# An `append_` function also counts the value. It returns False to decline the message.

cdef inline bint has_offsets(Column* column) noexcept:
    return STRING <= column.kind <= MAP


cdef bint resize(Column* column, size_t capacity) noexcept:
    cdef void* start = realloc(column.valid, capacity + 1)
    if start == NULL:
        return False
    column.valid = <uint8_t*>start
    if column.width:
        start = realloc(column.values, (capacity + 1) * column.width)
        if start == NULL:
            return False
        column.values = <uint8_t*>start
    column.capacity = capacity
    return True


cdef inline bint make_room(State* state, Column* column) noexcept:
    if column.length < column.capacity:
        return True
    # The length of a column can be an offset in its parent.
    return column.length < state.offset_max and resize(
        column, min(2 * column.length + 8, state.offset_max)
    )


cdef inline bint count_value(Column* column, bint is_valid) noexcept:
    column.valid[column.length] = is_valid
    column.length += 1
    return True


cdef void truncate(Column* column, size_t length) noexcept:
    cdef int index
    column.length = length
    if has_offsets(column):
        length = offsets(column)[length]
        if column.kind < ARRAY:
            column.data.size = length
    for index in range(column.child_count):
        truncate(column + column.first_child + index, length)


cdef bint append_integer(State* state, Column* column, int64_t value) noexcept:
    if not make_room(state, column):
        return False
    store_integer(column, value)
    return count_value(column, True)


cdef bint append_null(State* state, Column* column) noexcept:
    cdef int index
    if not make_room(state, column):
        return False
    if has_offsets(column):
        offsets(column)[column.length + 1] = offsets(column)[column.length]
    elif column.kind == INSTANT:
        if not append_instant_parts(state, column, 0, 0):
            return False
    elif column.kind == ROW:
        for index in range(column.child_count):
            if not append_null(state, column + column.first_child + index):
                return False
    else:
        memset(column.values + column.length * column.width, 0, column.width)
    return count_value(column, False)


cdef inline void bind_fields(Column* row, const Token* parent) noexcept:
    """Make the members of an object the sources of the fields. The last duplicate wins."""
    cdef Column* fields = row + row.first_child
    cdef const Token* key = parent + 1
    cdef int expected = 0, index
    cdef size_t slot
    for _ in range(parent.size):
        index = expected
        if index == row.field_count or not has_text(key, fields[index].name):
            slot = hash_of(key.start, key.size)
            while True:
                index = row.fields_by_hash[slot & row.hash_mask]
                if index < 0 or has_text(key, fields[index].name):
                    break
                slot += 1
        if index >= 0:
            fields[index].source = key + 1
            expected = index + 1
        key += 1 + key[1].span


cdef bint append_fields(
    State* state, Column* row, const Token* parent, const Token* overrides
) noexcept:
    """Append the members of an object to a row's fields. `overrides` is an object or NULL."""
    cdef Column* fields = row + row.first_child
    cdef int index
    for index in range(row.field_count):
        fields[index].source = NULL
    bind_fields(row, parent)
    if overrides != NULL:
        bind_fields(row, overrides)
    for index in range(row.field_count):
        if fields[index].source == NULL and state.requires_fields:
            return False
        if not append_value(state, fields + index, fields[index].source):
            return False
    return True


cdef Outcome convert_array(State* state, Column* column, const Token* token) noexcept:
    cdef Column* elements = column + column.first_child
    cdef const Token* element = token + 1
    if token.kind != ARRAY_TOKEN:
        return INVALID
    for _ in range(token.size):
        if not append_value(state, elements, element):
            return UNSURE
        element += element.span
    offsets(column)[column.length + 1] = <int32_t>elements.length
    return STORED


cdef bint are_keys(State* state, Column* keys, size_t first) noexcept:
    """Return whether the values from `first` on are distinct in Python, and none is NULL."""
    cdef size_t index, size = keys.width
    cdef Bytes start
    cdef double real
    if not clear_keys(state, keys.length - first):
        return False
    for index in range(first, keys.length):
        start = keys.values + index * keys.width
        if has_offsets(keys):
            start = keys.data.start + offsets(keys)[index]
            size = offsets(keys)[index + 1] - offsets(keys)[index]
        elif keys.kind == FLOATING:
            real = (<const double*>start)[0] if size == 8 else (<const float*>start)[0]
            if isnan(real) or (real == 0 and signbit(real)):  # equality differs from the bytes'
                return False
        if not keys.valid[index] or not add_new_key(state, start, size):
            return False
    return True


cdef Outcome convert_map(State* state, Column* column, const Token* token) noexcept:
    cdef Column* entries = column + column.first_child
    cdef Column* keys = entries + entries.first_child
    cdef const Token* key = token + 1
    cdef size_t first = entries.length
    if token.kind == OBJECT_TOKEN:
        for _ in range(token.size):
            if not make_room(state, entries):
                return UNSURE
            if not (append_value(state, keys, key) and append_value(state, keys + 1, key + 1)):
                return UNSURE
            count_value(entries, True)
            key += 1 + key[1].span
        if not are_keys(state, keys, first):
            return UNSURE
    elif not state.is_tree:
        return INVALID
    offsets(column)[column.length + 1] = <int32_t>entries.length
    return STORED


cdef bint append_value(State* state, Column* column, const Token* token) noexcept:
    """Append a value. `token` is NULL for a missing field."""
    cdef Kind kind = column.kind
    cdef Outcome outcome
    cdef int64_t value = 0
    if token == NULL or token.kind == NULL_TOKEN:
        return append_null(state, column)
    if not make_room(state, column):
        return False
    if kind == STRING and token.kind == STRING_TOKEN:
        outcome = store_bytes(state, column, token.start, token.size)
    elif kind == INTEGER:
        outcome = read_integer(state, token, column.maximum, column.width >= 4, &value)
        store_integer(column, value)
    elif kind == ROW and token.kind == OBJECT_TOKEN:
        outcome = STORED if append_fields(state, column, token, NULL) else UNSURE
    elif kind == ROW:
        outcome = INVALID
    elif kind == FLOATING:
        outcome = convert_floating(state, column, token)
    elif kind == DECIMAL:
        outcome = convert_decimal(state, column, token)
    elif kind == BOOLEAN:
        outcome = convert_boolean(state, column, token)
    elif kind == ARRAY:
        outcome = convert_array(state, column, token)
    elif kind == MAP:
        outcome = convert_map(state, column, token)
    elif kind == BINARY:
        outcome = convert_binary(state, column, token)
    elif kind == EPOCH:
        outcome = convert_epoch(state, column, token)
    elif has_offsets(column):
        outcome = convert_to_text(state, column, token)
    else:
        outcome = convert_temporal(state, column, token)
    if outcome == STORED:
        return count_value(column, True)
    if outcome == IS_NULL or (outcome == INVALID and state.ignores_errors):
        return append_null(state, column)
    return False


# ------------------------------------------------------------------------------- Change events

cdef enum:
    OPERATIONS_MAX = 8

# The values of `RowKind`.
cdef enum:
    UPDATE_BEFORE = 1
    DELETE = 3

cdef struct Operation:
    Text name
    bint is_update  # emits UPDATE_BEFORE ahead of `kind`
    int kind

# See `Envelope` in `formats/json/columnar.py`. The `start` of an absent name is NULL.
cdef struct Envelope:
    Text payload, operation, new, old
    bint old_is_partial, has_arrays
    int operation_count
    Operation operations[OPERATIONS_MAX]

cdef struct Event:
    const Token* root
    const Token* payload
    size_t index


cdef inline bint is_absent(const Token* token) noexcept:
    return token == NULL or token.kind == NULL_TOKEN


cdef inline bint is_object(const Token* token) noexcept:
    return token != NULL and token.kind == OBJECT_TOKEN


cdef void bind_metadata(Column* table, const Event* event) noexcept:
    """Find the metadata once per event, because a search per row would take quadratic time."""
    cdef Column* column = table + table.first_child + table.field_count
    for _ in range(table.child_count - table.field_count - 2):
        column.source = member(event.payload if column.in_payload else event.root, column.name)
        if column.member.start != NULL:
            column.source = member(column.source, column.member)
        column += 1


cdef bint append_change(
    State* state, Column* table, Event* event, int kind, const Token* row, const Token* overrides
) noexcept:
    """Append a row, its metadata, its row kind and the index of its message."""
    cdef Column* column = table + table.first_child + table.field_count
    if not (is_object(row) and make_room(state, table)):
        return False
    if not append_fields(state, table, row, overrides):
        return False
    for _ in range(table.child_count - table.field_count - 2):
        if not append_value(state, column, column.source):
            return False
        column += 1
    if not (append_integer(state, column, kind) and append_integer(state, column + 1, event.index)):
        return False
    return count_value(table, True)


cdef bint is_convertible(State* state, Column* table, const Token* row) noexcept:
    """Check a row that the event does not emit, because the row path converts it nonetheless."""
    if is_absent(row):
        return True
    if not (is_object(row) and append_fields(state, table, row, NULL)):
        return False
    truncate(table, table.length)
    return True


cdef bint append_changes(
    State* state,
    Column* table,
    const Envelope* envelope,
    const Operation* operation,
    Event* event,
    const Token* new,
    const Token* old,
) noexcept:
    """Append the changes of one row of the database."""
    if operation.is_update:
        if not is_object(old):
            return False
        if envelope.old_is_partial:
            if not append_change(state, table, event, UPDATE_BEFORE, new, old):
                return False
        elif not append_change(state, table, event, UPDATE_BEFORE, old, NULL):
            return False
        old = NULL
    elif operation.kind == DELETE and not envelope.old_is_partial:
        new, old = old, new
    return is_convertible(state, table, old) and append_change(
        state, table, event, operation.kind, new, NULL
    )


cdef bint append_event(
    State* state, Column* table, const Envelope* envelope, Event* event
) noexcept:
    cdef const Token* name = member(event.payload, envelope.operation)
    cdef const Token* new = member(event.payload, envelope.new)
    cdef const Token* old = NULL
    cdef const Operation* operation = NULL
    cdef size_t count
    cdef int index
    if name == NULL or name.kind != STRING_TOKEN:
        return False
    for index in range(envelope.operation_count):
        if has_text(name, envelope.operations[index].name):
            operation = &envelope.operations[index]
    if operation == NULL:
        return False
    bind_metadata(table, event)
    if envelope.old.start != NULL:
        old = member(event.payload, envelope.old)
    if not envelope.has_arrays:
        return append_changes(state, table, envelope, operation, event, new, old)
    if new == NULL or new.kind != ARRAY_TOKEN or new.size == 0:
        return False
    count = new.size
    new += 1
    if is_absent(old):
        old = NULL
    elif old.kind == ARRAY_TOKEN and old.size == count:
        old += 1
    else:
        return False
    for _ in range(count):
        if not append_changes(state, table, envelope, operation, event, new, old):
            return False
        new += new.span
        if old != NULL:
            old += old.span
    return True


# ---------------------------------------------------------------------- Arrow C data interface

cdef struct ArrowArray:
    int64_t length, null_count, offset, n_buffers, n_children
    void** buffers
    ArrowArray** children
    ArrowArray* dictionary
    void (*release)(ArrowArray*) noexcept nogil
    void* private_data


cdef void release_array(ArrowArray* array) noexcept nogil:
    cdef int64_t index
    for index in range(array.n_children):
        if array.children[index].release != NULL:
            array.children[index].release(array.children[index])
    for index in range(array.n_buffers):
        free(array.buffers[index])
    free(array.buffers)
    array.release = NULL


cdef size_t pack_bits(uint8_t* flags, size_t length) noexcept:
    """Turn one byte per value into one bit per value in place, and return the number of zeros."""
    cdef size_t zeros = length, first = 0, bit
    cdef uint8_t byte
    while first < length:
        byte = 0
        for bit in range(min(<size_t>8, length - first)):
            byte |= flags[first + bit] << bit
            zeros -= flags[first + bit]
        flags[first // 8] = byte
        first += 8
    return zeros


cdef int export(Column* column, ArrowArray* array) except -1:
    """Move the buffers of a column into a zeroed array."""
    cdef int count = column.child_count, index
    cdef ArrowArray* children
    # One block has the three buffer pointers, the child pointers and the children.
    array.buffers = <void**>calloc(1, (3 + count) * sizeof(void*) + count * sizeof(ArrowArray))
    if array.buffers == NULL:
        raise MemoryError
    array.release = release_array
    array.length = column.length
    array.n_buffers = 1 + (column.values != NULL) + (column.data.start != NULL)
    if memchr(column.valid, 0, column.length) != NULL:
        array.null_count = pack_bits(column.valid, column.length)
        array.buffers[0], column.valid = column.valid, NULL
    if column.kind == BOOLEAN:
        pack_bits(column.values, column.length)
    array.buffers[1], column.values = column.values, NULL
    array.buffers[2], column.data.start = column.data.start, NULL
    array.children = <ArrowArray**>(array.buffers + 3)
    children = <ArrowArray*>(array.children + count)
    for index in range(count):
        array.children[index] = children + index
        array.n_children += 1
        export(column + column.first_child + index, children + index)
    return 0


# -------------------------------------------------------------------------------------- Parser

cdef class Parser:
    """A parser for one table. It has no state between batches, so threads can share it.

    `plan` is the `Node` of the table's row. See `ColumnParser` for the other arguments.
    """

    cdef Column* columns
    cdef int column_count
    cdef State initial_state
    cdef Envelope envelope
    cdef bint has_envelope
    cdef list filters
    cdef list names  # owns the bytes of every `Text`

    def __cinit__(self, plan, options, envelope, int32_t offset_max):
        cdef Column* column
        cdef Operation* operation
        cdef int index = 0
        self.names = []
        self.initial_state.requires_fields = options.fail_on_missing_field
        self.initial_state.ignores_errors = options.ignore_parse_errors
        self.initial_state.offset_max = max(offset_max, 0)
        nodes = [plan]
        for node in nodes:  # breadth first, so that siblings are adjacent
            nodes.extend(node.children)
        self.columns = <Column*>calloc(len(nodes), sizeof(Column))
        if self.columns == NULL:
            raise MemoryError
        self.column_count = len(nodes)
        first_child = 1
        for node in nodes:
            column = self.columns + index
            column.kind, column.width = KINDS.index(node.kind), node.width
            column.precision, column.scale = node.precision, node.scale
            column.notation, column.maximum = node.notation, node.maximum
            column.name, column.member = self.text(node.name), self.text(node.member)
            column.in_payload = node.in_payload
            column.first_child, column.child_count = first_child - index, len(node.children)
            column.field_count = node.field_count
            first_child += column.child_count
            index += 1
        for index in range(self.column_count):
            if self.columns[index].kind == ROW:
                index_fields(self.columns + index)
        if envelope is None:
            return
        self.has_envelope = self.initial_state.is_tree = True
        self.initial_state.has_decimals = envelope.has_decimals
        self.envelope.payload = self.text(envelope.payload)
        self.envelope.operation = self.text(envelope.operation)
        rows = envelope.rows
        self.envelope.new, self.envelope.old = self.text(rows.new), self.text(rows.old)
        self.envelope.old_is_partial = rows.old_is_partial
        self.envelope.has_arrays = rows.has_arrays
        self.filters = [(name.encode(), test.fullmatch) for name, test in envelope.filters.items()]
        for name, kinds in envelope.operations.items():
            # Other operations are rare enough for the row path.
            if kinds and self.envelope.operation_count < OPERATIONS_MAX:
                operation = &self.envelope.operations[self.envelope.operation_count]
                operation.name, operation.is_update = self.text(name), len(kinds) == 2
                operation.kind = kinds[len(kinds) - 1].value
                self.envelope.operation_count += 1

    def __dealloc__(self):
        cdef int index
        for index in range(self.column_count):
            free(self.columns[index].fields_by_hash)
        free(self.columns)

    cdef Text text(self, name) except *:
        if name is None:
            return Text(NULL, 0)
        encoded = name.encode()
        self.names.append(encoded)
        return text_of(encoded)

    def parse(self, messages, import_batch):
        """Return the batch of the accepted messages, and the indexes of the others.

        Args:
            import_batch: A function that takes ownership of the `ArrowArray` at an address.
        """
        cdef State state = self.initial_state
        cdef ArrowArray array
        cdef Column* table = <Column*>malloc(self.column_count * sizeof(Column))
        cdef size_t length, message_index = 0
        cdef int index
        if table == NULL:
            raise MemoryError
        memcpy(table, self.columns, self.column_count * sizeof(Column))
        memset(&array, 0, sizeof(array))
        try:
            length = min(<size_t>len(messages), state.offset_max)
            for index in range(self.column_count):
                allocate(table + index, length)
            declined = []
            for message in messages:
                length = table.length
                if not self.append_message(&state, table, message, message_index):
                    truncate(table, length)
                    declined.append(message_index)
                message_index += 1
            export(table, &array)
            return import_batch(<size_t>&array), declined
        finally:
            if array.release != NULL:
                array.release(&array)
            for index in range(self.column_count):
                free(table[index].valid)
                free(table[index].values)
                free(table[index].data.start)
            free(table)
            free(state.tokens)
            free(state.unescaped.start)
            free(state.text.start)
            free(state.keys.start)

    cdef bint append_message(self, State* state, Column* table, message, size_t index) except -1:
        cdef Event event
        cdef const Token* value
        if not PyBytes_CheckExact(message):
            return False
        event.root = tokenize(state, <Bytes>PyBytes_AS_STRING(message), PyBytes_GET_SIZE(message))
        if event.root == NULL:
            return False
        if not self.has_envelope:
            return append_value(state, table, event.root)
        event.payload, event.index = event.root, index
        if self.envelope.payload.start != NULL:
            event.payload = member(event.root, self.envelope.payload)
            if not is_object(event.payload):
                return False
        for name, matches in self.filters:
            value = member(event.root, text_of(name))
            if value == NULL or value.kind != STRING_TOKEN:
                return False
            if not matches((<const char*>value.start)[:value.size].decode("utf-8")):
                return True
        return append_event(state, table, &self.envelope, &event)


cdef inline Text text_of(bytes encoded) noexcept:
    return Text(<Bytes>PyBytes_AS_STRING(encoded), PyBytes_GET_SIZE(encoded))


cdef int index_fields(Column* row) except -1:
    cdef size_t slots = 8, slot
    cdef Text name
    cdef int index
    while slots < 4 * <size_t>row.field_count:
        slots *= 2
    row.fields_by_hash, row.hash_mask = <int*>malloc(slots * sizeof(int)), slots - 1
    if row.fields_by_hash == NULL:
        raise MemoryError
    memset(row.fields_by_hash, -1, slots * sizeof(int))
    for index in range(row.field_count):
        name = row[row.first_child + index].name
        slot = hash_of(name.start, name.size)
        while row.fields_by_hash[slot & row.hash_mask] >= 0:
            slot += 1
        row.fields_by_hash[slot & row.hash_mask] = index
    return 0


cdef int allocate(Column* column, size_t capacity) except -1:
    if not resize(column, capacity):
        raise MemoryError
    if has_offsets(column):
        offsets(column)[0] = 0
        if column.kind < ARRAY and not reserve(&column.data, 4 * capacity + 32):
            raise MemoryError
    return 0
