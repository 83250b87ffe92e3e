// Package plant builds Go code with planted faults, and leaves the source as it is.
package plant

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Edit returns the text of a file with some edits. Those are pairs of a text that the file has
// once, and its replacement.
func Edit(t *testing.T, mutant, path string, edits []string) string {
	source, err := os.ReadFile(path)
	require.NoError(t, err)
	text := string(source)
	for i := 0; i < len(edits); i += 2 {
		require.Equal(t, 1, strings.Count(text, edits[i]), "%s must have %q once: adapt the mutant %q", path, edits[i], mutant)
		text = strings.Replace(text, edits[i], edits[i+1], 1)
	}
	return text
}

// Overlay returns the flag with which the go command reads these texts in place of their files.
func Overlay(t *testing.T, textsByPath map[string]string) string {
	flag, err := WriteOverlay(t.TempDir(), textsByPath)
	require.NoError(t, err)
	return flag
}

// WriteOverlay is Overlay with a directory for its files.
func WriteOverlay(dir string, textsByPath map[string]string) (flag string, err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	replace := map[string]string{}
	for i, path := range slices.Sorted(maps.Keys(textsByPath)) {
		replace[path] = filepath.Join(dir, fmt.Sprint(i, "-", filepath.Base(path)))
		if err := os.WriteFile(replace[path], []byte(textsByPath[path]), 0o644); err != nil {
			return "", err
		}
	}
	encoded, err := json.Marshal(map[string]map[string]string{"Replace": replace})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	return "-overlay=" + overlay, os.WriteFile(overlay, encoded, 0o644)
}
