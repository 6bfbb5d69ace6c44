package interactive

import (
	"bytes"
	"encoding/binary"
	"errors"
	"reflect"
	"regexp"
	"slices"

	"github.com/gocql/gocql"
)

// Entry is an entry of a map whose keys cannot be those of a Go map, such as blobs or tuples. Such a map is an []Entry.
type Entry struct{ Key, Value any }

// ReadRows returns all rows of iter and closes it. Values have the Go types of SliceMap, but null is nil. A vector whose
// elements have a fixed size, such as float, is a slice of them. Any other vector stays in its encoding.
func ReadRows(iter *gocql.Iter) ([]map[string]any, error) {
	var names []string
	for _, column := range iter.Columns() {
		tuple, isTuple := column.TypeInfo.(gocql.TupleTypeInfo)
		if !isTuple {
			names = append(names, column.Name)
		}
		// gocql scans each part of a tuple as a column.
		for i := range tuple.Elems {
			names = append(names, gocql.TupleColumnName(column.Name, i))
		}
	}
	rows := []map[string]any{}
	values := make([]any, len(names))
	for iter.Scan(cellsFor(values)...) {
		row := make(map[string]any, len(values))
		for i, name := range names {
			row[name] = values[i]
		}
		rows = append(rows, row)
	}
	if err := iter.Close(); err != nil {
		return nil, err
	}
	return rows, nil
}

// cell decodes a value into its target.
type cell struct{ target *any }

func cellsFor(values []any) []any {
	cells := make([]any, len(values))
	for i := range values {
		cells[i] = cell{&values[i]}
	}
	return cells
}

func (c cell) UnmarshalCQL(info gocql.TypeInfo, data []byte) (err error) {
	*c.target, err = decode(info, data)
	return err
}

// element decodes a value of a collection.
type element struct{ value any }

func (e *element) UnmarshalCQL(info gocql.TypeInfo, data []byte) (err error) {
	e.value, err = decode(info, data)
	return err
}

// fields decodes a user-defined type.
type fields map[string]any

func (f fields) UnmarshalUDT(name string, info gocql.TypeInfo, data []byte) (err error) {
	f[name], err = decode(info, data)
	return err
}

var vectorClass = regexp.MustCompile(`^[\w.]*\.VectorType\([\w.]*\.(\w+) *,`)

// vectorElements has the type and size of each class whose values a vector stores without a length.
var vectorElements = map[string]struct {
	kind gocql.Type
	size int
}{
	"BooleanType":   {gocql.TypeBoolean, 1},
	"DoubleType":    {gocql.TypeDouble, 8},
	"FloatType":     {gocql.TypeFloat, 4},
	"Int32Type":     {gocql.TypeInt, 4},
	"LongType":      {gocql.TypeBigInt, 8},
	"TimeUUIDType":  {gocql.TypeTimeUUID, 16},
	"TimestampType": {gocql.TypeTimestamp, 8},
	"UUIDType":      {gocql.TypeUUID, 16},
}

// vectorElement returns the type and size of a vector's elements. The size is 0 for any other custom type.
func vectorElement(info gocql.TypeInfo) (gocql.TypeInfo, int) {
	match := vectorClass.FindStringSubmatch(info.Custom())
	if match == nil {
		return nil, 0
	}
	known := vectorElements[match[1]]
	return gocql.NewNativeType(info.Version(), known.kind, ""), known.size
}

// goType returns the type that gocql would choose, and our own where gocql has none.
func goType(info gocql.TypeInfo) reflect.Type {
	switch info.Type() {
	case gocql.TypeList, gocql.TypeSet:
		return reflect.SliceOf(goType(info.(gocql.CollectionType).Elem))
	case gocql.TypeMap:
		collection := info.(gocql.CollectionType)
		if key := goType(collection.Key); key.Comparable() {
			return reflect.MapOf(key, goType(collection.Elem))
		}
		return reflect.TypeFor[[]Entry]()
	case gocql.TypeCustom:
		if of, size := vectorElement(info); size > 0 {
			return reflect.SliceOf(goType(of))
		}
		return reflect.TypeFor[[]byte]()
	}
	return reflect.TypeOf(info.New()).Elem()
}

// decode returns a value of goType(info), but nil for null at any depth.
func decode(info gocql.TypeInfo, data []byte) (any, error) {
	if data == nil {
		return nil, nil
	}
	switch info.Type() {
	case gocql.TypeUDT:
		named := map[string]any{}
		return named, gocql.Unmarshal(info, data, fields(named))
	case gocql.TypeTuple:
		parts := make([]any, len(info.(gocql.TupleTypeInfo).Elems))
		return parts, gocql.Unmarshal(info, data, cellsFor(parts))
	case gocql.TypeList, gocql.TypeSet:
		var elements []element
		if err := gocql.Unmarshal(info, data, &elements); err != nil {
			return nil, err
		}
		return sliceOf(goType(info), elements), nil
	case gocql.TypeMap:
		return decodeMap(info.(gocql.CollectionType), data)
	case gocql.TypeCustom:
		return decodeVector(info, data)
	}
	pointer := reflect.New(goType(info))
	err := gocql.Unmarshal(info, data, pointer.Interface())
	return pointer.Elem().Interface(), err
}

func sliceOf(kind reflect.Type, elements []element) any {
	// Only a computed list, such as the ttl() of a collection, can contain null.
	if slices.ContainsFunc(elements, func(item element) bool { return item.value == nil }) {
		kind = reflect.TypeFor[[]any]()
	}
	slice := reflect.MakeSlice(kind, len(elements), len(elements))
	for i, item := range elements {
		if item.value != nil {
			slice.Index(i).Set(reflect.ValueOf(item.value))
		}
	}
	return slice.Interface()
}

func decodeMap(info gocql.CollectionType, data []byte) (any, error) {
	if len(data) < 4 || int(binary.BigEndian.Uint32(data)) > len(data)/8 {
		return nil, errors.New("a map is shorter than its count of entries")
	}
	// After its count, a map is encoded as a tuple of its keys and values in turn.
	tuple := gocql.TupleTypeInfo{
		NativeType: gocql.NewNativeType(info.Version(), gocql.TypeTuple, ""),
		Elems:      slices.Repeat([]gocql.TypeInfo{info.Key, info.Elem}, int(binary.BigEndian.Uint32(data))),
	}
	parts := make([]any, len(tuple.Elems))
	if err := gocql.Unmarshal(tuple, data[4:], cellsFor(parts)); err != nil {
		return nil, err
	}
	entries := []Entry{}
	for pair := range slices.Chunk(parts, 2) {
		entries = append(entries, Entry{pair[0], pair[1]})
	}
	kind := goType(info)
	if kind.Kind() != reflect.Map {
		return entries, nil
	}
	result := reflect.MakeMapWithSize(kind, len(entries))
	for _, entry := range entries {
		result.SetMapIndex(reflect.ValueOf(entry.Key), reflect.ValueOf(entry.Value))
	}
	return result.Interface(), nil
}

func decodeVector(info gocql.TypeInfo, data []byte) (any, error) {
	of, size := vectorElement(info)
	if size == 0 {
		return bytes.Clone(data), nil
	}
	var elements []element
	for encoded := range slices.Chunk(data, size) {
		value, err := decode(of, encoded)
		if err != nil {
			return nil, err
		}
		elements = append(elements, element{value})
	}
	return sliceOf(goType(info), elements), nil
}
