package view

import (
	"reflect"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Changes of an entry are a JSON object with the fields that have changed. A field that is gone is null. Of the long lists, only the
// changed elements are sent, beside a field such as "models_order" that has the names of all elements.

const orderSuffix = "_order"

// field is one field of an entry's JSON, or one element of a long list.
type field struct {
	value   string
	version uint64 // of the entry, when the value last changed

	order    string           // for a long list: the names of its elements, as JSON
	elements map[string]field // by their names in JSON; nil if the field is sent whole
}

// fields has the fields of an entry by name, also those that the entry no longer has.
type fields map[string]field

// update takes a new version of the entry.
func (all fields) update(entry []byte, version uint64) {
	values := map[string]string{}
	for name := range all {
		values[name] = "null"
	}
	for name, value := range gjson.ParseBytes(entry).ForEach {
		values[name.Str] = value.Raw
	}
	for name, value := range values {
		before := all[name]
		if before.value == value {
			continue
		}
		now := field{value: strings.Clone(value), version: version} // a part of the entry would keep all of it in memory
		if name == "models" || name == "loaded" {
			now.split(before.elements)
		}
		all[strings.Clone(name)] = now
	}
}

// split finds the elements of a list. It leaves an empty list whole, and one that has a name twice.
func (f *field) split(before map[string]field) {
	elements := map[string]field{}
	var names []string
	for _, element := range gjson.Parse(f.value).Array() {
		name, now := element.Get("name").Raw, field{value: element.Raw, version: f.version}
		if _, twice := elements[name]; twice {
			return
		}
		if before[name].value == now.value {
			now.version = before[name].version
		}
		elements[name], names = now, append(names, name)
	}
	if len(names) > 0 {
		f.elements, f.order = elements, "["+strings.Join(names, ",")+"]"
	}
}

// changes returns the changes after a version.
func (all fields) changes(since uint64) []byte {
	var changed []string
	for name, f := range all {
		switch {
		case f.version <= since:
		case f.elements == nil:
			changed = append(changed, `"`+name+`":`+f.value)
		default:
			var elements []string
			for _, element := range f.elements {
				if element.version > since {
					elements = append(elements, element.value)
				}
			}
			changed = append(changed, `"`+name+`":[`+strings.Join(elements, ",")+`]`, `"`+name+orderSuffix+`":`+f.order)
		}
	}
	return []byte("{" + strings.Join(changed, ",") + "}")
}

// nodeFields has the place of each field of cluster.Node, by its name in JSON.
var nodeFields = func() map[string][]int {
	places := map[string][]int{}
	for _, f := range reflect.VisibleFields(reflect.TypeFor[cluster.Node]()) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && name != "-" {
			places[name] = f.Index
		}
	}
	return places
}()

// withChanges returns an entry after the changes in data, which has been read into changed. It ignores the fields of a newer version.
// It returns false if the changes name an element that is in neither entry nor changed.
func withChanges(entry, changed cluster.Node, data []byte) (now cluster.Node, ok bool) {
	now = entry
	to, from := reflect.ValueOf(&now).Elem(), reflect.ValueOf(&changed).Elem()
	var modelsOrder, loadedOrder gjson.Result
	for name, value := range gjson.ParseBytes(data).ForEach {
		switch place, known := nodeFields[name.Str]; {
		case known:
			to.FieldByIndex(place).Set(from.FieldByIndex(place))
		case name.Str == "models"+orderSuffix:
			modelsOrder = value
		case name.Str == "loaded"+orderSuffix:
			loadedOrder = value
		}
	}
	ok = true
	if modelsOrder.Exists() {
		now.Models, ok = joinList(modelsOrder, entry.Models, changed.Models, func(m *cluster.Model) string { return m.Name })
	}
	if loadedOrder.Exists() && ok {
		now.Loaded, ok = joinList(loadedOrder, entry.Loaded, changed.Loaded, func(l *cluster.Loaded) string { return l.Name })
	}
	return now, ok
}

// joinList returns the elements that order names, each at most once. A changed element replaces an earlier one.
func joinList[T any](order gjson.Result, earlier, changed []T, nameOf func(*T) string) (list []T, ok bool) {
	byName := make(map[string]*T, len(earlier)+len(changed))
	for _, elements := range [][]T{earlier, changed} {
		for i := range elements {
			byName[nameOf(&elements[i])] = &elements[i]
		}
	}
	list = make([]T, 0, len(byName))
	for _, name := range order.ForEach {
		element := byName[name.Str]
		if element == nil || len(list) == maxModels {
			return nil, false
		}
		delete(byName, name.Str)
		list = append(list, *element)
	}
	return list, true
}
