package compat

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// observePython imports the package, and lists it with testdata/surface.py.
func observePython(t *testing.T, p product, _ []string) surface {
	found, script := surface{}, absolute(t, "testdata/surface.py")
	dir := filepath.Join(p.source, "deploy/python")
	_, err := os.ReadDir(filepath.Join(dir, "muster")) // so that an edit invalidates cached results
	require.NoError(t, err)
	for _, entry := range lines(tool(t, t.TempDir(), python(t), "-I", "-B", script, dir)) {
		found[entry] = true
	}
	return found
}

// python returns a Python with the dependencies of the package. Only "make test-real" may do
// without one.
func python(t *testing.T) string {
	for _, program := range []string{"/usr/bin/python3", "python3"} {
		if exec.Command(program, "-I", "-c", "import grpc, google.protobuf.descriptor_pool").Run() == nil {
			return program
		}
	}
	const missing = "needs Python with grpc and protobuf: install python3-grpcio and python3-protobuf"
	if os.Getenv(toolsVariable) != "" || *freeze != "" {
		t.Fatal(missing)
	}
	t.Skip(missing)
	return ""
}
