package compat

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// observeJobFiles lists the keys that a job file may have, and the requests that the files in
// testdata/jobs stand for. The lists depend on those files, so new keys go into a new one.
func observeJobFiles(t *testing.T, p product, released []string) surface {
	found, u := surface{}, newUser(t, p)
	type level struct{ Properties map[string]any }
	var schema struct {
		level
		Definitions struct{ Role level }
	}
	require.NoError(t, json.Unmarshal([]byte(u.must("job schema")), &schema))

	// Any key may be null. The command line has the program.
	addLevel := func(prefix, format string, keys map[string]any) {
		accepts := func(key string) bool {
			return u.run("submit --dry-run -f", u.write("job.yaml", fmt.Sprintf(format, key)), "--", "true").code == 0
		}
		require.False(t, accepts("made-up"), "the guard takes any word for a key")
		for _, entry := range released {
			if key, ok := strings.CutPrefix(entry, prefix); ok {
				keys[key] = nil
			}
		}
		for key := range keys {
			if accepts(key) {
				found[prefix+key] = true
			}
		}
	}
	addLevel("top key ", "%s: null", schema.Properties)
	addLevel("role key ", "roles: {main: {%s: null}}", schema.Definitions.Role.Properties)

	u.write("stored.sh", "#!/bin/sh\n") // the script of stored.yaml
	files, _ := filepath.Glob(absolute(t, "testdata/jobs/*"))
	for _, file := range files {
		var request any
		text := strings.ReplaceAll(u.must("submit --dry-run -o json -f", file), u.home, "HOME")
		require.NoError(t, json.Unmarshal([]byte(text), &request))
		addValues(found, filepath.Base(file)+": ", request)
	}
	return found
}

// addValues adds the values of a JSON document with their paths, except the defaults of protobuf.
func addValues(found surface, path string, value any) {
	switch value := value.(type) {
	case map[string]any:
		for key, inner := range value {
			if key != "ulimits" { // the submitter's, which no file has
				addValues(found, path+"."+key, inner)
			}
		}
	case []any:
		for i, inner := range value {
			addValues(found, fmt.Sprintf("%s[%d]", path, i), inner)
		}
	default:
		if value != "" && value != "0" && value != 0.0 && value != false {
			found.add("%s = %v", path, value)
		}
	}
}
