package input

import (
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestServers(t *testing.T) {
	t.Parallel()
	for list, want := range map[string]string{
		"":                           "",
		"a:1,b:2":                    "a:1 b:2",
		" a:1 , b:2,\r\n":            "a:1 b:2",
		"a b;c\u00a0d:":              "a:7380 b:7380 c:7380 d:7380",
		":7381":                      ":7381",
		"https://a:1/":               "a:1",
		"HTTP://a.example/#/worlds":  "a.example:7380",
		"grpc://[::1]:1/x?y,a:2/":    "[::1]:1 a:2",
		"::1,[::2],[fe80::1%eth0]:3": "[::1]:7380 [::2]:7380 [fe80::1%eth0]:3",
		"node[1-3]":                  "node1:7380 node2:7380 node3:7380",
		"v[09-10, 7]:1,w":            "v09:1 v10:1 v7:1 w:7380",
		"https://10.0.0.[1-2]:1/":    "10.0.0.1:1 10.0.0.2:1",
		"r[1-2]n[1-2]:738[0]":        "r1n1:7380 r1n2:7380 r2n1:7380 r2n2:7380",
	} {
		got, err := Servers(list)
		assert.NoError(t, err, list)
		assert.Equal(t, want, strings.Join(got, " "), list)
	}
	for list, cause := range map[string]string{
		"7380":                      "a port without a host",
		"a:99999":                   "the port is not a number up to 65535",
		"a:-1":                      "the port is not a number",
		"a:73eighty":                "the port is not a number",
		"::1:7380":                  "write [::1]:7380",
		"a:1:2":                     "give host:port",
		"a/b":                       "give host:port",
		"ftp://a":                   "give host:port",
		"https://":                  "give host:port",
		"https://ann@a":             "give host:port",
		"node[1-3":                  "give host:port",
		"node[3-1]":                 "not an ascending range",
		"n[0-99999999999999999999]": "not an ascending range",
		"n[0-9223372036854775807]":  "at most 262144 hosts",
		"n[1-600]m[1-600]":          "at most 262144 hosts",
		"m[1],n[1-262144]":          "at most 262144 hosts",

		strings.Repeat("[0000000001]", 60): "at most 512 bytes",
	} {
		got, err := Servers(list)
		assert.ErrorContains(t, err, cause, list)
		assert.Empty(t, got, list)
	}
	got, err := Servers("a:99999,[3-1]:5,b")
	require.ErrorContains(t, err, `"a:99999"`)
	require.Equal(t, []string{"b:7380"}, got)
}

func TestBool(t *testing.T) {
	t.Parallel()
	for want, texts := range map[bool][]string{
		true:  {"1", "t", "true", "TRUE", "Yes", "y", "on", " on\r"},
		false: {"0", "F", "False", "NO", "n", "Off"},
	} {
		for _, text := range texts {
			got, err := Bool(text)
			require.NoError(t, err, text)
			require.Equal(t, want, got, text)
			require.Equal(t, want, IsTrue(text), text)
		}
	}
	for _, text := range []string{"", "2", "perhaps"} {
		_, err := Bool(text)
		require.EqualError(t, err, "give true or false")
		require.False(t, IsTrue(text))
	}
}

func TestPath(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", "/home/ann")
	require.NoError(t, os.MkdirAll("~/empty", 0o700))
	require.NoError(t, os.MkdirAll("~/used", 0o700))
	require.NoError(t, os.WriteFile("~/used/file", nil, 0o600))
	root, err := user.Lookup("root")
	require.NoError(t, err)
	for path, want := range map[string]string{
		"~/data": "/home/ann/data", "$HOME/data": "/home/ann/data", "${HOME}": "/home/ann", "~root/x": root.HomeDir + "/x",
		"~/empty": "/home/ann/empty", "~/used": "~/used", "~/used/file": "~/used/file",
		"": "", "./~/data": "./~/data", "a/~": "a/~", "~no-such-user/x": "~no-such-user/x", "$HOMES": "$HOMES",
	} {
		assert.Equal(t, want, Path(path), path)
	}
	require.Equal(t, "/home/ann", ExpandHome("~"))

	t.Setenv("HOME", "")
	if own, err := user.Current(); err == nil {
		require.Equal(t, filepath.Join(own.HomeDir, "data"), filepath.Clean(Path("~/data")))
	}
}
