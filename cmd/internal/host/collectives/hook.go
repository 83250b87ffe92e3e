package collectives

import (
	"archive/zip"
	"bytes"
	"embed"
	"strings"
	"sync"

	"muster/cmd/internal/sys/pythonpath"
)

const (
	// ArchiveName is the name of the file with the hook.
	ArchiveName = pythonpath.HookName
	// SocketVariable tells the hook the address of its run's Watch.
	SocketVariable = "MUSTER_COLLECTIVES"
)

//go:embed collectives_*.py
var sources embed.FS

// Archive returns the content of the file with the hook. The caller must not change it.
var Archive = sync.OnceValue(func() []byte {
	var archive bytes.Buffer // writes to memory cannot fail, so errors are ignored
	w := zip.NewWriter(&archive)
	modules, _ := sources.ReadDir(".")
	for _, module := range modules {
		source, _ := sources.ReadFile(module.Name())
		name := strings.Replace(module.Name(), "collectives_hook", "sitecustomize", 1)
		file, _ := w.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Store}) // a Python may lack zlib
		_, _ = file.Write(source)
	}
	_ = w.Close()
	return archive.Bytes()
})
