// Each value in the manual's tables of contracts is accepted as it is shown.

package quorate_test

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"quorate.example/quorate"
)

// shown returns the values of each field in a page's table.
func shown(t *testing.T, page string) map[string][]any {
	_, table, _ := strings.Cut(string(must(os.ReadFile("../../docs/concepts/"+page))), "| field | values | default |")
	table, _, _ = strings.Cut(table, "\n\n")
	fields := map[string][]any{}
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\|([^|]*)").FindAllStringSubmatch(table, -1) {
		for _, code := range regexp.MustCompile("`(.+?)`").FindAllStringSubmatch(row[2], -1) {
			var value any
			if json.Unmarshal([]byte(code[1]), &value) != nil {
				value = code[1]
			}
			fields[row[1]] = append(fields[row[1]], value)
		}
	}
	if len(fields) < 5 {
		t.Fatalf("the table of %s has another form", page)
	}
	return fields
}

func TestDocumentedValuesOfAStream(t *testing.T) {
	k := sharded(t)
	for field, values := range shown(t, "streams.md") {
		for number, value := range values {
			contract, stream := quorate.Contract{field: value}, k.Stream(fmt.Sprint(field, number))
			if strings.Contains(fmt.Sprint(value), "consumed") {
				contract["groups"] = "senders"
			}
			must(stream.Create(ctx, contract))
			equal(t, contract[field], value)
			stored := must(stream.Describe(ctx)).Contract[field]
			equal(t, strings.Trim(fmt.Sprint(stored), "[]"), strings.Trim(fmt.Sprint(value), "[]"))
		}
	}
}

func TestDocumentedLevelsOfARead(t *testing.T) {
	k := sharded(t)
	for _, level := range shown(t, "contracts.md")["read"] {
		equal(t, must(k.Get(ctx, "missing", quorate.Level(level.(string)))).Exists, false)
	}
}
