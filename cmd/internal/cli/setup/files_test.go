package setup

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// envFiles has the words that systemd gives the service, and the file after A is set to 1.
var envFiles = []struct {
	text   string
	words  []string
	edited string
}{
	{"", nil, "\n\nA=1\n"},
	{"# A=x\n;A=y\nB=z", nil, "# A=x\n;A=y\nB=z\n\nA=1\n"},
	{" \tA = x  y \n# after\n", []string{"x", "y"}, " \tA=1 \n# after\n"},
	{"A=x\r\nB=y\r\n", []string{"x"}, "A=1\r\nB=y\r\n"},
	{"B=y\r\n", nil, "B=y\r\n\nA=1\n"},
	{"B=y\rA=x\r", []string{"x"}, "B=y\rA=1\r"},
	{"A=x\n# mine\nA=y\n", []string{"y"}, "A=x\n# mine\nA=1\n"},
	{"A=x\nA=\n", nil, "A=x\nA=1\n"},
	{"A=x \\\n  y\nB=z\n", []string{"x", "y"}, "A=1\nB=z\n"},
	{"A=\"x\n  y\\\nz\"\nB=z\n", []string{"x", "yz"}, "A=1\nB=z\n"},
	{"A='x\n \"y z\"'\n", []string{"x", "y z"}, "A=1\n"},
	{`A="x" 'y' z "a b"`, []string{"xyz", "a b"}, "A=1"},
	{`A="\$x \"y z\" 'a\'b' ''"`, []string{"$x", "y z", "a'b", ""}, "A=1"},
	{"A=x # y\n", []string{"x", "#", "y"}, "A=1\n"},
	{"A='x # y'\n", []string{"x", "#", "y"}, "A=1\n"},
	{"B=\"\nA=x\n\"\n", nil, "B=\"\nA=x\n\"\n\nA=1\n"},
	{"B=x\\\n", nil, "B=x\\\n\nA=1\n"},
	{"export A=x\nA\nAB=y\n", nil, "export A=x\nA\nAB=y\n\nA=1\n"},
	{"# caf\xe9\nA=x\n", []string{"x"}, "# caf\xe9\nA=1\n"},
}

func TestEnvFile_ReadsAndEditsAsSystemdReads(t *testing.T) {
	for _, c := range envFiles {
		f, err := parseEnvFile(c.text)
		require.NoError(t, err, c.text)
		found, _ := f.lookUp("A")
		require.Equal(t, c.words, splitAsSystemd(found.value), "%q", c.text)
		require.Equal(t, c.edited, f.with(setting{"A", "1"}))
	}
}

func TestEnvFile_RefusalsNameTheLine(t *testing.T) {
	for text, want := range map[string]string{
		"A=\"x\n# y\nB=z\n": "line 1 has a quotation mark that is never closed",
		"A=1\nB='x' 'y\n":   "line 2 has a quotation mark that is never closed",
		"\n; a\\\n A=1":     "line 2 is a comment that ends with a backslash",
		"A=1\nB=caf\xe9":    "line 2 is not UTF-8",
		"#\x00 \x00a\x00":   "line 1 is not UTF-8",
	} {
		_, err := parseEnvFile(text)
		require.ErrorContains(t, err, want, "%q", text)
	}
}

func FuzzEnvFile(f *testing.F) {
	for _, c := range envFiles {
		f.Add(c.text, `a "b" '$C' \`)
		f.Add(c.text+"#\\\n", "")
	}
	f.Fuzz(func(t *testing.T, text, word string) {
		file, err := parseEnvFile(text)
		if err != nil || !utf8.ValidString(word) || strings.Contains(word, "\x00") {
			return
		}
		file, err = parseEnvFile(file.with(setting{"A", quoteForSystemd([]string{"x", word})}))
		require.NoError(t, err)
		found, _ := file.lookUp("A")
		require.Equal(t, []string{"x", word}, splitAsSystemd(found.value))
	})
}

func TestQuoteForSystemd(t *testing.T) {
	require.Equal(t, `"--check 'a \"b\" \\'\$C\\' \\\\' ''"`, quoteForSystemd([]string{"--check", `a "b" '$C' \`, ""}))
}

// yamlFiles has each file before and after save-keep is set to x.
var yamlFiles = [][2]string{
	{"", "save-keep: x\n"},
	{"# only", "# only\n\nsave-keep: x\n"},
	{"Save_Keep : 1  # why\n\n# next\nb: 2", "Save_Keep: x # why\n# next\nb: 2\n"},
	{"# a\r\n# b\r\n\"save-keep\": '1'#why\r\nb: 2\r\n", "# a\n# b\n\"save-keep\": x #why\nb: 2\n"},
	{"b: 2\r--save-keep: 1\rc: 3\r", "b: 2\n--save-keep: x\nc: 3\n"},
	{"save-keep:\n  - 1 # one\n#  - 2\n\n  - 3\nb: 2\n", "save-keep: x\n# one\n#  - 2\n\nb: 2\n"},
	{"save-keep: # why\n  - 1\nb: 2\n", "save-keep: x # why\nb: 2\n"},
	{"save-keep: [1, # one\n  2\n]\nb: 2\n", "save-keep: x\n# one\n\nb: 2\n"},
	{"save-keep: |\n  1\n  # text\n# comment\nb: 2\n", "save-keep: x\n# comment\nb: 2\n"},
	{"save-keep: \"a #1\" # why\n", "save-keep: x # why\n"},
	{"b: |\n  save-keep: 1\n", "b: |\n  save-keep: 1\nsave-keep: x\n"},
	{"  b: 010\n  c: no\n  save-keep: 1\n", "b: 010\nc: no\nsave-keep: x\n"},
	{"%YAML 1.1\n---\nb: 2\n...\n# end\n", "b: 2\nsave-keep: x\n\n# end\n"},
	{"---\nsave-keep: 1\n---\n", "save-keep: x\n"},
	{"---\n---\n# empty\n", "save-keep: x\n\n# empty\n"},
	{"? save-keep\n: 1\n", "save-keep: x\n"},
	{"# top\n{b: [2, 3], save-keep: 1} # why\n", "# top\nb: [2, 3]\nsave-keep: x\n\n# why\n"},
	{"{\n  \"b\": \"#2\", # why\n  \"c\": \"\"\n}\n", "\"b\": \"#2\" # why\n\"c\": \"\"\nsave-keep: x\n"},
}

func withSetting(t *testing.T, text, key, value string) (string, error) {
	f, err := parseYAMLFile(text)
	require.NoError(t, err, text)
	return f.with([]change{{setting: setting{key, value}}})
}

func TestYAMLFile_ChangesOneKeyAndKeepsAllComments(t *testing.T) {
	for _, c := range yamlFiles {
		text, err := withSetting(t, c[0], "save-keep", "x")
		require.NoError(t, err, c[0])
		assert.Equal(t, c[1], text)
	}
}

func TestYAMLFile_KeepsTheCommentsOfARemovedKey(t *testing.T) {
	text, err := withSetting(t, "a: 1\n# why\npeers:\n  - n1 # rack 1\nb: 2\n", "peers", "")
	require.NoError(t, err)
	require.Equal(t, "a: 1\nb: 2\n\n# why\n# rack 1\n", text)
}

func TestYAMLFile_ChangesNoOtherValue(t *testing.T) {
	_, err := withSetting(t, "a: >\n  x\n\n   y\n", "b", "1")
	require.ErrorContains(t, err, "edit it by hand")
}
