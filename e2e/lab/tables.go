package lab

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Publish prints some parts of the document at path. If write is set, it also writes each part between its marks there: "<!-- NAME -->" and "<!-- end -->".
func Publish(t *testing.T, path string, parts map[string]string, write bool) {
	t.Helper()
	page, err := os.ReadFile(path)
	if err != nil {
		t.Error(err)
	}
	text := string(page)
	for _, name := range slices.Sorted(maps.Keys(parts)) {
		fmt.Printf("\n== %s\n\n%s\n", name, parts[name])
		mark, end := "<!-- "+name+" -->\n", "<!-- end -->\n"
		before, rest, _ := strings.Cut(text, mark)
		if _, after, found := strings.Cut(rest, end); found {
			text = before + mark + "\n" + parts[name] + "\n" + end + after
		} else {
			t.Errorf("%s lacks %q, or the %q after it", path, mark, end)
		}
	}
	if write && err == nil {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Error(err)
		}
	}
}

// Table returns a table in Markdown, with columns of equal width. The first row is the head. Rows can be shorter than it.
func Table(rows [][]string) string {
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, text := range row {
			widths[i] = max(widths[i], len([]rune(text)))
		}
	}
	var b strings.Builder
	for n, row := range rows {
		row = append(row, make([]string, len(widths)-len(row))...)
		for i, text := range row {
			fmt.Fprintf(&b, "| %-*s ", widths[i], text)
		}
		if b.WriteString("|\n"); n == 0 {
			for _, width := range widths {
				b.WriteString("|" + strings.Repeat("-", width+2))
			}
			b.WriteString("|\n")
		}
	}
	return b.String()
}

// Thousands returns a number such as 12,345.
func Thousands(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", Thousands(n/1000), n%1000)
}
