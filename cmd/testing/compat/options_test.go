package compat

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// observeOptions lists what configures a server apart from flags: keys of its file, variables, and
// the settings of its cluster.
func observeOptions(t *testing.T, p product, released []string) surface {
	found, u := surface{}, newUser(t, p)
	names := surface{}
	for _, m := range flagLine.FindAllStringSubmatch(u.must("server --help"), -1) {
		names[strings.TrimPrefix(m[2], "--")] = true
	}
	for _, entry := range released {
		if name, ok := strings.CutPrefix(entry, "config key "); ok {
			names[name] = true
		}
	}
	// A check tries the server's port, so some flag must name a free one.
	address := freeAddresses(t, 1)[0]
	delete(names, "listen")
	addOptions(found, u, "--listen "+address, names)
	addOptions(found, u, "--peers n1="+address, surface{"listen": true})

	c := startCluster(t, p, 1, "")
	for _, line := range lines(c.must("cluster settings"))[1:] {
		if row := strings.Fields(line); len(row) == 2 && c.run("cluster set", row[0]+"="+row[1]).code == 0 {
			found.add("setting %s", row[0])
		}
	}
	return found
}

// addOptions tries names as keys and as variables. The server reports or refuses an option that it
// reads, so any value changes the output of a check.
func addOptions(found surface, u user, flags string, names surface) {
	check := func(config string, variables ...string) string {
		r := u.with("MUSTER_CONFIG=" + u.write("config.yaml", config)).with(variables...).run("server --check " + flags)
		return r.out + r.errs
	}
	const madeUp = "made-up"
	unchanged, unknown := check(""), check(madeUp+": '?'")
	require.Equal(u.t, unchanged, check(""), "the output of a check varies, so each name would count as read")
	for name := range names {
		if got := check(name + ": '?'"); got != unchanged && got != strings.ReplaceAll(unknown, madeUp, name) {
			found.add("config key %s", name)
		}
		if variable := "MUSTER_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_")); check("", variable+"=?") != unchanged {
			found.add("server variable %s", variable)
		}
	}
}
