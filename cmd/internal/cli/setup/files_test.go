package setup

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// envFiles has the words that systemd gives the service, and the file after A is set to 1.
var envFiles = []struct {
	text   string
	words  []string
	edited string
}{
	{"", nil, "A=1\n"},
	{"# A=x\n;A=y\nB=z", nil, "# A=x\n;A=y\nB=z\nA=1\n"},
	{" \tA = x  y \n# after\n", []string{"x", "y"}, " \tA=1\n# after\n"},
	{"A=x\r\nB=y\r\n", []string{"x"}, "A=1\r\nB=y\r\n"},
	{"B=y\r\n", nil, "B=y\r\nA=1\r\n"},
	{"B=y\rA=x\r", []string{"x"}, "B=y\rA=1\r"},
	{"A=x\n# mine\nA=y\n", []string{"y"}, "A=x\n# mine\nA=1\n"},
	{"A=x\nA=\n", nil, "A=x\nA=1\n"},
	{"A=x \\\n  y\nB=z\n", []string{"x", "y"}, "A=1\nB=z\n"},
	{"A=\"x\n  y\\\nz\"\nB=z\n", []string{"x", "yz"}, "A=1\nB=z\n"},
	{"A='x\n \"y z\"'\n", []string{"x", "y z"}, "A=1\n"},
	{`A="x" 'y' z "a b"`, []string{"xyz", "a b"}, "A=1"},
	{`A="\$x \"y z\" 'a\'b' ''"`, []string{"$x", "y z", "a'b", ""}, "A=1"},
	{"A=x # y\n", []string{"x", "#", "y"}, "A=1\n# y\n"},
	{"A='x # y'\n", []string{"x", "#", "y"}, "A=1\n"},
	{"A=\"x\n# y\nB=z\n", []string{"x", "#", "y", "B=z"}, "A=1\n# y\nB=z\n"},
	{"A=\"x\nA=y\n", []string{"x", "A=y"}, "A=1\nA=1\n"},
	{"B=\"\nA=x\n\"\n", nil, "B=\"\nA=x\n\"\nA=1\n"},
	{"B='x\n", nil, "A=1\nB='x\n"},
	{"B=x\\\n", nil, "A=1\nB=x\\\n"},
	{"export A=x\nA\nAB=y\n", nil, "export A=x\nA\nAB=y\nA=1\n"},
	{"# caf\xe9\nA=x\n", []string{"x"}, "# caf\xe9\nA=1\n"},
}

func TestEnvFile_ReadsAndEditsAsSystemdReads(t *testing.T) {
	for _, c := range envFiles {
		f := envFile{text: c.text}
		found, _ := f.lookUp("A")
		require.Equal(t, c.words, splitAsSystemd(found.value), "%q", c.text)
		require.Equal(t, c.edited, f.with(setting{"A", "1"}))
	}
}

func FuzzEnvFile(f *testing.F) {
	for _, c := range envFiles {
		f.Add(c.text, false, `a "b" '$C' \`)
		f.Add(c.text+"#\\\n", true, "")
	}
	f.Add("", false, "\x00")
	f.Fuzz(func(t *testing.T, text string, continuesComments bool, word string) {
		file := envFile{text, continuesComments}
		file.text = file.with(setting{"A", quoteForSystemd([]string{"x", word})})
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
	{"# only", "# only\nsave-keep: x\n"},
	{"Save_Keep : 1  # why\n\n# next\nb: 2", "save-keep: x  # why\n\n# next\nb: 2\n"},
	{"\"save-keep\": '1'#why\r\nb: 2\r\n", "save-keep: x #why\r\nb: 2\r\n"},
	{"b: 2\r\n", "b: 2\r\nsave-keep: x\r\n"},
	{"b: 2\r--save-keep: 1\rc: 3\r", "b: 2\rsave-keep: x\rc: 3\r\n"},
	{"save-keep:\n  - 1 # one\n#  - 2\n\n  - 3\nb: 2\n", "save-keep: x\n  # one\n#  - 2\n\nb: 2\n"},
	{"save-keep: [1, # one\n  2\n]\nb: 2\n", "save-keep: x # one\nb: 2\n"},
	{"save-keep: |\n  1\n  # text\n# comment\nb: 2\n", "save-keep: x\n# comment\nb: 2\n"},
	{"save-keep: \"a #1\" # why\n", "save-keep: x # why\n"},
	{"b: |\n  save-keep: 1\n", "b: |\n  save-keep: 1\nsave-keep: x\n"},
	{"  b: 2\n  save-keep: 1\n", "  b: 2\n  save-keep: x\n"},
	{"\u00a0\u00a0b:\u00a02\n", "\u00a0\u00a0b:\u00a02\n\u00a0\u00a0save-keep: x\n"},
	{"%YAML 1.1\n---\nb: 2\n...\n# end\n", "%YAML 1.1\n---\nb: 2\nsave-keep: x\n...\n# end\n"},
	{"---\nsave-keep: 1\n---\n", "---\nsave-keep: x\n---\n"},
	{"---\n---\n# empty\n", "# empty\nsave-keep: x\n"},
	{"? save-keep\n: 1\n", "save-keep: x\n"},
	{"# top\n{b: [2, 3], save-keep: 1} # why\n", "# top\nb: 2,3\nsave-keep: x # why\n"},
	{"{\n  \"b\": \"#2\", # why\n  \"c\": \"\"\n}\n", "b: '#2' # why\nc: \"\"\nsave-keep: x\n"},
}

func TestYAMLFile_ChangesOneKeyAndKeepsAllComments(t *testing.T) {
	for _, c := range yamlFiles {
		f, err := parseYAMLFile(c[0])
		require.NoError(t, err, c[0])
		f, err = f.with(setting{"save-keep", "x"})
		require.NoError(t, err, c[0])
		require.Equal(t, c[1], f.text())
	}
}

func TestYAMLFile_WritesAnyValueOnOneLine(t *testing.T) {
	f, err := parseYAMLFile("a: 1\n  # indented\nb: 2\n")
	require.NoError(t, err)
	f, err = f.with(setting{"a", "two\nlines # of text"})
	require.NoError(t, err)
	require.Equal(t, "a: \"two\\nlines # of text\"\n  # indented\nb: 2\n", f.text())
}
