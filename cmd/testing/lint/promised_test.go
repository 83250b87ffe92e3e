package lint

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// forUsers are the packages with promised names. cmd/testing/compat/go_names_test.go compares those
// names with the releases, so a new package belongs there too.
var forUsers = []string{
	"cmd/mustertest", "fsm/id", "proto/muster/v1", "proto/muster/v1/musterv1grpc", "transport/client", "transport/image",
}

var importOfMuster = regexp.MustCompile(`"muster/([a-z0-9/]+)"`)

// unpromisedImports lists the imports in the users' pages and examples that are not in forUsers.
func unpromisedImports(files map[string]string) (found []string) {
	for name, text := range files {
		isPage := name == "README.md" || (match("deploy/docs/**", name) && !match("deploy/docs/internals/**", name))
		isExample := match("deploy/**", name) && path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go")
		if !isPage && !isExample {
			continue
		}
		for _, m := range importOfMuster.FindAllStringSubmatch(text, -1) {
			if !slices.Contains(forUsers, m[1]) {
				found = append(found, name+": "+m[1])
			}
		}
	}
	slices.Sort(found)
	return found
}

// TestPages_ImportOnlyPromisedPackages: whatever the users' docs show must keep working, so an
// example must not promise a package by accident.
func TestPages_ImportOnlyPromisedPackages(t *testing.T) {
	assert.Empty(t, unpromisedImports(textFiles(t)), "use another package, or add it to forUsers in cmd/testing/lint/promised_test.go")
	assert.Subset(t, packages(t), forUsers, "users import these packages; restore them")
}

func TestPages_ImportOnlyPromisedPackages_Snippets(t *testing.T) {
	const good, bad = `import "muster/transport/client"`, `import "muster/fsm"`
	require.Equal(t, []string{"README.md: fsm", "deploy/docs/guides/a.md: fsm", "deploy/member/main.go: fsm"}, unpromisedImports(map[string]string{
		"README.md": bad, "deploy/docs/guides/a.md": bad, "deploy/member/main.go": bad,
		"deploy/docs/guides/b.md": good, "deploy/docs/internals/c.md": bad, "deploy/a_test.go": bad, "system/a.go": bad,
	}))
}
