package batch

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// These tables list the keys that Slurm's data parser v0.0.42 marks as required, with their types,
// by the path of their object. A path goes through all elements of an array. An optional object
// may be absent, but must have these keys if it has any.
var (
	requiredOfQueue = map[string]string{
		"":                                    "jobs:array last_update:object last_backfill:object",
		"jobs.job_resources":                  "cpus:number select_type:array threads_per_core:object nodes:object",
		"jobs.job_resources.nodes":            "count:number list:string whole:boolean select_type:array allocation:array",
		"jobs.job_resources.nodes.allocation": "index:number name:string cpus:object memory:object sockets:array",
		"jobs.job_resources.nodes.allocation.cpus":   "count:number used:number",
		"jobs.job_resources.nodes.allocation.memory": "allocated:number used:number",
	}
	requiredOfAccount = map[string]string{
		"":                          "jobs:array",
		"jobs.association":          "user:string",
		"jobs.tres.requested":       "type:string",
		"jobs.tres.allocated":       "type:string",
		"jobs.steps.tres.allocated": "type:string",
	}
)

func TestJSON_HasTheKeysThatSlurmRequires(t *testing.T) {
	requireKeys(t, squeueText(t, recordedRows(), "--json"), requiredOfQueue)
	requireKeys(t, sacctText(t, recordedRows(), "--json"), requiredOfAccount)
}

func requireKeys(t *testing.T, text string, required map[string]string) {
	t.Helper()
	var document any
	require.NoError(t, json.Unmarshal([]byte(text), &document))
	types := map[string]any{"array": []any{}, "object": object{}, "number": 0.0, "string": "", "boolean": false}
	for path, keys := range required {
		objects := objectsAt(document, path)
		assert.NotEmpty(t, objects, "no job has %q", path)
		for _, o := range objects {
			for entry := range strings.FieldsSeq(keys) {
				key, typeName, _ := strings.Cut(entry, ":")
				assert.IsType(t, types[typeName], o[key], "%s.%s", path, key)
			}
		}
	}
}

// objectsAt returns the objects at a path that are not empty.
func objectsAt(value any, path string) (found []object) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			found = append(found, objectsAt(element, path)...)
		}
	case object:
		if key, rest, _ := strings.Cut(path, "."); key != "" {
			return objectsAt(value[key], rest)
		}
		if len(value) > 0 {
			return []object{value}
		}
	}
	return found
}
