package main

import (
	"encoding"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// match reports the parts of a document that do not match a type: unknown or repeated keys, and values of a wrong type.
// path is the position of n.
func (d *document) match(n *yaml.Node, t reflect.Type, path string) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	optional := t.Kind() == reflect.Pointer // then 0 differs from a missing value
	if optional {
		t = t.Elem()
	}
	switch {
	case n.Tag == "!!null": // the same as a missing key
	case t == reflect.TypeFor[time.Duration]():
		switch v, err := time.ParseDuration(n.Value); {
		case err != nil || v < 0 || n.Tag != "!!str":
			d.wrong(n, path, "a duration such as 1s, 500ms or 2h")
		case v == 0 && !optional: // use the default by leaving the key out
			d.wrong(n, path, "a duration above 0 such as 1s, 500ms or 2h")
		}
	case reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()):
		if err := reflect.New(t).Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(n.Value)); err != nil {
			d.wrong(n, path, err.Error())
		}
	case t.Kind() == reflect.Struct && n.Kind == yaml.MappingNode:
		d.matchKeys(n, d.fieldsOf(t), path)
	case t.Kind() == reflect.Struct:
		d.unread = d.unread || n == d.root
		d.wrong(n, path, "a mapping of "+strings.Join(slices.Sorted(maps.Keys(fieldsOf(t))), ", "))
	case t.Kind() == reflect.Slice && n.Kind == yaml.SequenceNode:
		for i, c := range n.Content {
			d.match(c, t.Elem(), keyOf(path, i))
		}
	case t == reflect.TypeFor[[]string]() && n.Tag == "!!str": // a single text stands for a list with one element
	case t.Kind() == reflect.Slice:
		d.wrong(n, path, "a list")
	case t.Kind() == reflect.String && n.Tag != "!!str":
		d.wrong(n, path, "text; numbers and true or false as text are quoted")
	case t.Kind() == reflect.Bool && n.Tag != "!!bool":
		d.wrong(n, path, "true or false")
	case t.Kind() == reflect.Int && optional && n.Tag != "!!int":
		d.wrong(n, path, "a whole number")
	case t.Kind() == reflect.Int && !optional && (n.Tag != "!!int" || n.Value == "0"): // use the default by leaving the key out
		d.wrong(n, path, "a whole number above 0")
	case t.Kind() == reflect.Float64 && n.Tag != "!!int" && n.Tag != "!!float":
		d.wrong(n, path, "a number")
	}
}

func (d *document) matchKeys(n *yaml.Node, fields map[string]reflect.Type, path string) {
	seen := map[string]int{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		at := strings.TrimPrefix(path+"."+key.Value, ".")
		name := strings.ToLower(key.Value)
		t, known := fields[name]
		first, again := seen[name]
		seen[name] = key.Line
		switch {
		case again:
			d.unread = true
			d.problems = append(d.problems, problem{d.file, key.Line, at, "a second time", fmt.Sprintf("each key once; the first one is in line %d", first), true})
		case !known:
			d.problems = append(d.problems, problem{d.file, key.Line, at, "unknown key", strings.Join(slices.Sorted(maps.Keys(fields)), ", "), true})
		default:
			d.match(value, t, at)
		}
	}
}

// wrong reports a value that is not accepted.
func (d *document) wrong(n *yaml.Node, path, accepted string) {
	value := n.Value
	if n.Kind != yaml.ScalarNode {
		value = map[yaml.Kind]string{yaml.MappingNode: "a mapping", yaml.SequenceNode: "a list"}[n.Kind]
	}
	d.problems = append(d.problems, problem{d.file, n.Line, path, value, accepted, true})
}

func (d *document) fieldsOf(t reflect.Type) map[string]reflect.Type {
	if d.fields == nil {
		d.fields = map[reflect.Type]map[string]reflect.Type{}
	}
	if d.fields[t] == nil {
		d.fields[t] = fieldsOf(t)
	}
	return d.fields[t]
}

// fieldsOf returns the keys of a struct with their types.
func fieldsOf(t reflect.Type) map[string]reflect.Type {
	all := map[string]reflect.Type{}
	for _, f := range reflect.VisibleFields(t) {
		name, squash, _ := strings.Cut(f.Tag.Get("mapstructure"), ",")
		if len(f.Index) > 2 || squash != "" || name == "-" || name == "" {
			continue
		}
		all[name] = f.Type
	}
	return all
}
