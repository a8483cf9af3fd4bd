package main

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"
)

// A problem is one error in a configuration.
type problem struct {
	file     string
	line     int    // 0 for the file as a whole
	key      string // path, such as "zones[0].services[1].ttl"; "" for the file as a whole
	value    any
	accepted string
	form     bool // the value is not of the key's type
}

func (p problem) String() string {
	return fmt.Sprintf("%s: %s; accepted: %s", position(p.file, p.line, p.key), show(p.value), p.accepted)
}

// position returns the position of a key, such as "nearcast.yaml:12: zones[0].name". It leaves out line 0 and key "".
func position(file string, line int, key string) string {
	if line > 0 {
		file += ":" + strconv.Itoa(line)
	}
	if key != "" {
		file += ": " + key
	}
	return file
}

// show returns a value as the operator wrote it. It quotes text that would otherwise be invisible.
func show(v any) string {
	s := fmt.Sprint(v)
	if v == nil {
		return "missing"
	}
	if strings.TrimSpace(s) != s || s == "" {
		return strconv.Quote(s)
	}
	return printable(s)
}

// printable returns text as it is, or quoted if it has characters that are not printable. Such text from a file could hide lines on a terminal, or add false ones.
func printable(s string) string {
	if strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return strconv.Quote(s)
	}
	return s
}

// problems has all errors of a configuration. As an error, it has a line for each.
type problems []problem

func (p problems) Error() string {
	lines := make([]string, len(p))
	for i := range p {
		lines[i] = p[i].String()
	}
	return strings.Join(lines, "\n")
}

// A document is a configuration file with the positions of its keys.
type document struct {
	file     string
	text     []byte
	root     *yaml.Node                               // nil for an empty file, and until top needs it
	fields   map[reflect.Type]map[string]reflect.Type // results of fieldsOf
	problems problems
	warnings []string // for settings that work, but probably not as the operator expects
	unread   bool     // the file's structure is so wrong that other errors cannot be found
}

// report adds a problem at a key path. If the value already has the wrong type, it adds no further problem.
func (d *document) report(key string, value any, accepted string) {
	for _, p := range d.problems {
		if p.key == key && p.form {
			return
		}
	}
	if value != nil && reflect.ValueOf(value).IsZero() && !d.has(key) {
		value = nil // it is a default that nobody wrote
	}
	d.problems = append(d.problems, problem{d.file, d.line(key), key, value, accepted, false})
}

// reported tells if a problem with a key is known.
func (d *document) reported(key string) bool {
	return slices.ContainsFunc(d.problems, func(p problem) bool { return p.key == key })
}

// top returns the root. A document without problems and warnings never needs it.
func (d *document) top() *yaml.Node {
	var doc yaml.Node
	if d.root == nil && yaml.Unmarshal(d.text, &doc) == nil && len(doc.Content) > 0 {
		d.root = doc.Content[0]
	}
	return d.root
}

func (d *document) has(key string) bool {
	n := d.top()
	for _, part := range splitKey(key) {
		if n, _ = child(n, part, 0); n == nil {
			return false
		}
	}
	return true
}

// err returns all problems, nil if there are none.
func (d *document) err() error {
	if len(d.problems) == 0 {
		return nil
	}
	return d.problems
}

// line returns the line of the key, or of the nearest existing part of its path.
func (d *document) line(key string) int {
	n, line := d.top(), 0
	if n != nil {
		line = n.Line
	}
	for _, part := range splitKey(key) {
		n, line = child(n, part, line)
		if n == nil {
			break
		}
	}
	return line
}

// child returns the value of a part of a key path in n, nil if it is absent, and its line.
func child(n *yaml.Node, part string, line int) (*yaml.Node, int) {
	if n != nil && n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if n == nil {
		return nil, line
	}
	if i, err := strconv.Atoi(part); err == nil && n.Kind == yaml.SequenceNode {
		if i < len(n.Content) {
			return n.Content[i], n.Content[i].Line
		}
		return nil, line
	}
	if n.Kind == yaml.MappingNode {
		for i := 0; i+1 < len(n.Content); i += 2 {
			if strings.EqualFold(n.Content[i].Value, part) {
				return n.Content[i+1], n.Content[i].Line
			}
		}
	}
	return nil, line
}

// splitKey splits "a.b[3].c" into a, b, 3, c.
func splitKey(key string) []string {
	return strings.FieldsFunc(key, func(r rune) bool { return r == '.' || r == '[' || r == ']' })
}

func keyOf(list string, i int) string { return fmt.Sprintf("%s[%d]", list, i) }
