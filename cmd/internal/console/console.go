package console

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"fmt"
	"net/http"
	"path"
	"regexp"
	"sync"
	"time"
)

//go:embed static/*.html static/*.css static/*.js static/*.txt
var static embed.FS

// mediaTypes replaces package mime, whose answers depend on files of the machine.
var mediaTypes = map[string]string{".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".txt": "text/plain"}

// acceptsGzip matches an Accept-Encoding that gives gzip a weight above 0.
var acceptsGzip = regexp.MustCompile(`\bgzip *($|,|; *q=[0.]*[1-9])`)

// padding matches three things in a script: comments on lines of their own, inline @type comments,
// and indentation. Removing them is safe only while no string in a script spans lines.
var padding = regexp.MustCompile(`(?m)^ *(//.*|/\*\*([^*]|\*+[^*/])*\*+/)$|/\*\* @type [^*\n]*\*/ |^ +`)

// finalComment matches a comment after code. Without quotation marks, it cannot be in a string.
var finalComment = regexp.MustCompile("(?m) // [^\"'`\n]*$")

// stylePadding matches the comments of a style sheet, and the spaces around its declarations.
var stylePadding = regexp.MustCompile(`(?ms)/\*.*?\*/|^ +| *([;{}]) *`)

// withoutComments removes indentation and most comments, which hold the types and so make up much
// of a script. The lines keep their numbers, for the errors that a browser reports.
func withoutComments(script []byte) []byte {
	script = padding.ReplaceAllFunc(script, func(comment []byte) []byte {
		return bytes.Repeat([]byte("\n"), bytes.Count(comment, []byte("\n")))
	})
	return finalComment.ReplaceAll(script, nil)
}

type file struct {
	mediaType, etag string
	plain, gzipped  []byte
}

// files returns the embedded files by URL path. The first call minifies and compresses them.
var files = sync.OnceValue(func() map[string]file {
	all := map[string]file{}
	entries, _ := static.ReadDir("static") // nothing here can fail: all of it is in memory
	zipper, _ := gzip.NewWriterLevel(nil, gzip.BestCompression)
	for _, entry := range entries {
		plain, _ := static.ReadFile("static/" + entry.Name())
		if path.Ext(entry.Name()) == ".js" {
			plain = withoutComments(plain)
		} else if path.Ext(entry.Name()) == ".css" {
			plain = stylePadding.ReplaceAll(plain, []byte("$1"))
		}
		var gzipped bytes.Buffer
		zipper.Reset(&gzipped)
		_, _ = zipper.Write(plain)
		_ = zipper.Close()
		all["/"+entry.Name()] = file{
			mediaType: mediaTypes[path.Ext(entry.Name())],
			etag:      fmt.Sprintf(`W/"%.8x"`, sha256.Sum256(plain)),
			plain:     plain,
			gzipped:   gzipped.Bytes(),
		}
	}
	all["/"] = all["/index.html"]
	return all
})

// Handler serves the pages. They contain no data of the cluster, so they need no login.
func Handler() http.Handler { return http.HandlerFunc(serve) }

func serve(w http.ResponseWriter, r *http.Request) {
	f, ok := files()[r.URL.Path]
	if !ok {
		http.NotFound(w, r)
		return
	}
	header := w.Header()
	body := f.plain
	header.Set("Content-Type", f.mediaType+"; charset=utf-8")
	header.Set("Cache-Control", "no-cache") // an upgrade replaces all files at once
	header.Set("ETag", f.etag)
	header.Set("Vary", "Accept-Encoding")
	if acceptsGzip.MatchString(r.Header.Get("Accept-Encoding")) {
		header.Set("Content-Encoding", "gzip")
		body = f.gzipped
	}
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body))
}
