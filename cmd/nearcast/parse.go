package main

import (
	"bytes"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/go-viper/mapstructure/v2"
	"github.com/spf13/viper"
	"go.yaml.in/yaml/v3"

	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/internal/store"
	"github.com/nearcast/nearcast/internal/valid"
)

// maxConfig is the most bytes of the configuration file. With 10,000 services in ten regions each, it has about 10 MiB.
const maxConfig = 64 << 20

// readConfig reads only the configuration file, for commands that send requests to a director.
func readConfig(path string) (*Config, error) {
	d, c, err := parseOnly(path)
	if err != nil {
		return nil, err
	}
	if c.AdminTokenFile != "" && !store.IsAddress(path) {
		c.AdminTokenFile = file.Absolute(filepath.Dir(path), c.AdminTokenFile)
	}
	return c, d.err()
}

// parseConfig reads the file into a Config. Unknown keys and values of a wrong type are among the document's problems.
// If the file cannot be parsed at all, parseConfig returns an error.
func parseConfig(path string) (*document, *Config, error) {
	data, err := file.Read(path, maxConfig)
	if err != nil {
		return nil, nil, err
	}
	return parseText(path, data)
}

// parseText is parseConfig for the text of a file. path is only for messages.
func parseText(path string, data []byte) (*document, *Config, error) {
	if len(data) > maxConfig {
		return nil, nil, fmt.Errorf("%s: more than %d bytes", path, maxConfig)
	}
	d := &document{file: path, text: data}
	var doc yaml.Node
	if err := yaml.Unmarshal(data, &doc); err != nil {
		if strings.Contains(err.Error(), "cannot start any token") && bytes.ContainsRune(data, '\t') {
			err = fmt.Errorf("%w. Is there a tab? YAML needs spaces", err)
		}
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	if len(doc.Content) > 0 {
		d.root = doc.Content[0]
		d.match(d.root, reflect.TypeFor[Config](), "")
	}
	if d.unread {
		return nil, nil, d.err()
	}
	if err := valid.KeysOf(&doc); err != nil { // in a part that match does not know
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	c, err := decodeConfig(&doc, d)
	return d, c, err
}

// lastParse has the last text that had the right form. With 100,000 zones, parsing takes seconds, and most reloads are for other files.
type lastParse struct {
	text   []byte
	config *Config
}

// parse is parseText. p can be nil.
func (p *lastParse) parse(path string, data []byte) (*document, *Config, error) {
	if p == nil {
		return parseText(path, data)
	}
	if p.config == nil || !bytes.Equal(data, p.text) {
		d, c, err := parseText(path, data)
		if err != nil || d.err() != nil {
			return d, c, err
		}
		p.text, p.config = data, c
	}
	c := *p.config
	c.Regions = slices.Clone(c.Regions) // load fills in their defaults. It changes no other list
	return &document{file: path, text: p.text}, &c, nil
}

// decodeConfig decodes values into a Config.
func decodeConfig(doc *yaml.Node, d *document) (*Config, error) {
	v := viper.NewWithOptions(viper.KeyDelimiter("::")) // "." is part of domain names
	values := map[string]any{}
	err := doc.Decode(&values)
	if err == nil {
		err = v.MergeConfigMap(values)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", d.file, err)
	}
	var c Config
	err = v.UnmarshalExact(&c, decodeStrictly)
	if err != nil && len(d.problems) == 0 { // match has already reported such errors in more detail
		return nil, fmt.Errorf("%s: %w", d.file, err)
	}
	return &c, nil
}

func decodeStrictly(o *mapstructure.DecoderConfig) {
	o.WeaklyTypedInput, o.ErrorUnused = false, true
	o.DecodeHook = mapstructure.ComposeDecodeHookFunc(oneOrMore, decodeZones, mapstructure.StringToTimeDurationHookFunc(), mapstructure.TextUnmarshallerHookFunc())
}

// decodeZones decodes the list of zones. In a long list, most zones differ from the one before only by their name and their file. Then they take its other settings, which
// is much faster.
func decodeZones(_, to reflect.Type, v any) (any, error) {
	list, ok := v.([]any)
	if !ok || to != reflect.TypeFor[[]Zone]() {
		return v, nil
	}
	all := make([]Zone, len(list))
	var before map[string]any
	for i, entry := range list {
		keys, _ := entry.(map[string]any)
		name, hasName := keys["name"].(string)
		file, hasFile := keys["file"].(string)
		if hasName && hasFile && len(keys) == len(before) && !differ(keys, before) {
			all[i] = all[i-1]
			all[i].Name, all[i].File = name, file
			continue
		}
		o := mapstructure.DecoderConfig{Result: &all[i]}
		decodeStrictly(&o)
		if d, err := mapstructure.NewDecoder(&o); err != nil || d.Decode(entry) != nil {
			return v, nil // the caller decodes it again, and knows the path for the errors
		}
		before = keys
	}
	return all, nil
}

// differ tells if another zone lacks a key of a zone, or has another value for it. The name and the file can have any value.
func differ(zone, other map[string]any) bool {
	for key, value := range zone {
		if its, has := other[key]; !has || key != "name" && key != "file" && !reflect.DeepEqual(value, its) {
			return true
		}
	}
	return false
}

// oneOrMore accepts a single text for a list of texts. An empty text is an empty list.
func oneOrMore(from, to reflect.Type, v any) (any, error) {
	if from.Kind() == reflect.String && to == reflect.TypeFor[[]string]() {
		if v == "" {
			return []string{}, nil
		}
		return []string{v.(string)}, nil
	}
	return v, nil
}
