package archive

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/git-pkgs/gitignore"

	"muster/transport/smallfile"
)

const (
	gitIgnore    = ".gitignore"
	musterIgnore = ".musterignore"
	// defaultPatterns come before those of all files. Python's bytecode is valid only for the times
	// that its sources have here, and it would change the hash after each local run.
	defaultPatterns = "__pycache__/"
)

// patterns are those of one ignore file. dir is its directory below ignores.top.
type patterns struct{ dir, text string }

// ignores decides which entries of one directory stay behind. It never changes.
type ignores struct {
	top         string // the root of the repository, or else the uploaded directory
	git, muster []patterns
	matcher     *gitignore.Matcher
}

func newIgnores(top string, git, muster []patterns) *ignores {
	matcher := gitignore.New("")
	for _, p := range slices.Concat([]patterns{{text: defaultPatterns}}, git, muster) { // the last match counts
		matcher.AddPatterns([]byte(p.text), p.dir)
	}
	return &ignores{top: top, git: git, muster: muster, matcher: matcher}
}

// ignoresAbove returns the patterns that a directory inherits within its repository. One that is
// ignored itself inherits none, since the user has asked for it by name.
func ignoresAbove(dir string) (*ignores, error) {
	var above []string
	for top := dir; !isRepository(top); above = append(above, top) {
		if top == filepath.Dir(top) {
			return newIgnores(dir, nil, nil), nil
		}
		top = filepath.Dir(top)
	}
	slices.Reverse(above)
	ig := newIgnores(append(above, dir)[0], nil, nil)
	for _, parent := range above {
		var err error
		if ig, err = ig.enter(parent); err != nil {
			return nil, err
		}
	}
	if len(above) > 0 && ig.matches(dir, true) {
		return newIgnores(dir, nil, nil), nil
	}
	return ig, nil
}

func isRepository(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, ".git"))
	return err == nil
}

// enter returns the ignores of a subdirectory, with the patterns of its files.
func (ig *ignores) enter(dir string) (*ignores, error) {
	if dir != ig.top && len(ig.git) > 0 && isRepository(dir) { // as in git, a submodule has only its own
		ig = newIgnores(ig.top, nil, ig.muster)
	}
	git, gitErr := ig.read(dir, gitIgnore)
	muster, musterErr := ig.read(dir, musterIgnore)
	if git == nil && muster == nil {
		return ig, errors.Join(gitErr, musterErr)
	}
	return newIgnores(ig.top, slices.Concat(ig.git, git), slices.Concat(ig.muster, muster)), errors.Join(gitErr, musterErr)
}

// read returns nil if a directory lacks an ignore file.
func (ig *ignores) read(dir, name string) ([]patterns, error) {
	file := filepath.Join(dir, name)
	if info, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ELOOP) || err == nil && !info.Mode().IsRegular() {
		return nil, nil
	}
	text, err := smallfile.ReadLenient(file)
	if err != nil {
		return nil, err
	}
	if !strings.Contains(text, "\n") { // else a CR may belong to a name, as in the "Icon\r" of macOS
		text = strings.ReplaceAll(text, "\r", "\n")
	}
	return []patterns{{ig.below(dir), text}}, nil
}

// below returns a path as patterns see it.
func (ig *ignores) below(file string) string {
	return strings.TrimPrefix(strings.TrimPrefix(file, ig.top), "/")
}

func (ig *ignores) matches(file string, isDir bool) bool {
	return ig.matcher.MatchPath(ig.below(file), isDir)
}

// neverTravels reports whether no pattern can bring an entry into an archive. Muster's directories
// are .muster of `make cluster`, and NODE.muster of a server.
func neverTravels(name string, isDir bool) bool {
	return name == ".git" || isDir && path.Ext(name) == ".muster"
}

// credentialFile matches the paths of the files in which other programs keep passwords and keys.
// Servers and backups store archives without encryption.
var credentialFile = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(^|/)([^/]*\.env|\.env\.[^/]+|\.envrc|\.netrc|\.npmrc|\.pgpass|\.pypirc|\.git-credentials|` +
		`id_(rsa|dsa|ecdsa|ed25519)|\.aws/credentials|\.kube/config|\.docker/config\.json|kaggle\.json)$`)
})

// withholds reports whether a file stays behind because its name suggests credentials. A pattern of
// .musterignore that names it, such as "!.env", lets it travel.
func (ig *ignores) withholds(file string) bool {
	name := filepath.Base(file)
	isTemplate := slices.Contains([]string{".example", ".sample", ".template"}, filepath.Ext(name))
	if isTemplate || !credentialFile().MatchString(filepath.ToSlash(file)) {
		return false
	}
	return newIgnores(ig.top, []patterns{{text: name}}, ig.muster).matches(file, false)
}

// The forms of a cluster's secret, and of tokens, invitations and passes: see package tlsconf.
var (
	credential = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`muster-secret-1-[0-9a-v]{56}|m[tigpb]1-[0-9a-v]{78}`)
	})
	credentialPrefixes = []string{"muster-secret-1-", "mt1-", "mi1-", "mg1-", "mp1-", "mb1-"}
)

// hasCredential reports whether the content of a small file has a credential of Muster.
func hasCredential(content []byte) bool {
	text := strings.ReplaceAll(string(content), "\x00", "") // A credential is ASCII, so this also finds one in UTF-16.
	likely := slices.ContainsFunc(credentialPrefixes, func(prefix string) bool { return strings.Contains(text, prefix) })
	return likely && credential().MatchString(text) // the expression alone is slow
}
