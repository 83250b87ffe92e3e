package collectives

import (
	"archive/zip"
	"bytes"
	"embed"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

const (
	// ArchiveName is the name of the file with the hook. Package environ and the hook of --standby
	// know it too.
	ArchiveName = "muster-collectives.zip"
	// SocketVariable tells the hook the address of its run's Watch.
	SocketVariable = "MUSTER_COLLECTIVES"
)

//go:embed collectives_*.py
var sources embed.FS

// Archive returns the content of the file with the hook. The caller must not change it.
var Archive = sync.OnceValue(func() []byte {
	var archive bytes.Buffer // so no step can fail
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

func isHook(path string) bool { return filepath.Base(path) == ArchiveName }

// HookIn returns the hook at the head of a PYTHONPATH; empty if there is none.
func HookIn(search string) string {
	if head, _, _ := strings.Cut(search, ":"); isHook(head) {
		return head
	}
	return ""
}

// WithHook returns a PYTHONPATH that begins with a hook, and has no other.
func WithHook(search, hook string) string {
	others := slices.DeleteFunc(filepath.SplitList(search), isHook)
	return strings.Join(append([]string{hook}, others...), ":")
}
