package standby

import (
	"archive/zip"
	"bytes"
	"embed"
	"strings"
	"sync"
)

//go:embed standby_*.py
var sources embed.FS

var (
	rankArchive   = sync.OnceValue(func() []byte { return archiveOf("hook", "rank") })
	parkedArchive = sync.OnceValue(func() []byte {
		return archiveOf("early", "hook", "rank", "parked", "lines", "guard", "inputs", "watch")
	})
)

// RankArchive returns the zipped hook for a running rank. It is sent with each start, so it has
// only the modules that write the journal. The caller must not change it.
func RankArchive() []byte { return rankArchive() }

// ParkedArchive returns the zipped hook for a parked process. The caller must not change it.
func ParkedArchive() []byte { return parkedArchive() }

// archiveOf archives some modules. It does not compress them, since a Python may lack zlib.
func archiveOf(modules ...string) []byte {
	var archive bytes.Buffer // writes to memory cannot fail, so errors are ignored
	w := zip.NewWriter(&archive)
	startupNames := strings.NewReplacer("standby_hook", "sitecustomize", "standby_early", "encodings")
	for _, module := range modules {
		name := "standby_" + module + ".py"
		source, _ := sources.ReadFile(name)
		file, _ := w.CreateHeader(&zip.FileHeader{Name: startupNames.Replace(name), Method: zip.Store})
		_, _ = file.Write(source)
	}
	_ = w.Close()
	return archive.Bytes()
}
