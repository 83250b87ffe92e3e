package container

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Some variables depend on the files in the finished container. The holder examines those, since it
// has the user's rights and no others, and since a dead mount then holds up only this container.

// Survey is what the holder is to find out.
type Survey struct {
	// Env has the variables of the image, as far as they are known without its scripts.
	Env []string
	// ScriptTimeout is the time for Apptainer's scripts; 0 = the image has none.
	ScriptTimeout time.Duration
	// Certificates is the result of Certificates for the variables that programs inherit.
	Certificates []string
	// Homes are the directories that a program may have as its HOME.
	Homes []string
}

// Findings answer a Survey. They are empty for a container that an older agent has built.
type Findings struct {
	// ScriptTrouble is what went wrong with the scripts.
	ScriptTrouble string `json:",omitempty"`
	// Missing has those of Survey.Certificates that the container lacks.
	Missing []string `json:",omitempty"`
	// PythonHomes has those of Survey.Homes with packages for a Python of the image.
	PythonHomes []string `json:",omitempty"`
}

// surveyResult follows the holder's readyLine.
type surveyResult struct {
	// Env has the variables that the scripts have set.
	Env      []string
	Findings Findings
}

func (p Plan) survey(shell string) (r surveyResult) {
	if p.Survey.ScriptTimeout > 0 {
		env := append(os.Environ(), "HOME="+p.Home, "USER="+p.Name, "LOGNAME="+p.Name)
		r.Env, r.Findings.ScriptTrouble = sourceScripts(shell, scriptsDir, env, p.Survey.ScriptTimeout)
	}
	r.Findings.Missing = Missing(p.Survey.Certificates, os.Stat)
	searchPath := byName(slices.Concat(p.Survey.Env, r.Env))["PATH"] + ":" + defaultPath
	for _, home := range p.Survey.Homes {
		if filepath.IsAbs(home) && hasPythonPackages(home, searchPath) {
			r.Findings.PythonHomes = append(r.Findings.PythonHomes, home)
		}
	}
	return r
}

// Missing returns the values, each a path or a list of paths, of which stat finds nothing.
func Missing(values []string, stat func(string) (fs.FileInfo, error)) (missing []string) {
	mayExist := func(path string) bool {
		if !filepath.IsAbs(path) {
			return true // it depends on the directory of the program
		}
		_, err := stat(path)
		return !errors.Is(err, fs.ErrNotExist)
	}
	for _, value := range values {
		if !mayExist(value) && !slices.ContainsFunc(filepath.SplitList(value), mayExist) {
			missing = append(missing, value)
		}
	}
	return missing
}

// hasPythonPackages reports whether `pip install --user` has served the version of a Python in a
// PATH.
func hasPythonPackages(home, searchPath string) bool {
	libraries := filepath.Join(home, ".local/lib")
	versions, _ := os.ReadDir(libraries)
	for _, version := range versions {
		hasVersion := func(bin string) bool {
			_, err := os.Stat(filepath.Join(bin, "../lib", version.Name()))
			return err == nil
		}
		if !strings.HasPrefix(version.Name(), "python") || !slices.ContainsFunc(filepath.SplitList(searchPath), hasVersion) {
			continue
		}
		packages, _ := os.ReadDir(filepath.Join(libraries, version.Name(), "site-packages"))
		if len(packages) > 0 {
			return true
		}
	}
	return false
}
