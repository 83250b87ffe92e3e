package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// recipes has the environment of need.Conda for each section of the guide to frameworks.
var recipes = map[string]string{
	"Lightning": "torch", "Accelerate": "torch", "Hydra": "hydra", "Ray": "ray", "conda": "conda",
}

// recipeFiles returns the blocks of a section of that guide as recipe.sh, recipe.py and so on.
func recipeFiles(t *testing.T, title string) map[string]string {
	t.Helper()
	page, err := os.ReadFile("../../../deploy/docs/guides/frameworks.md")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "\n## "+title+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	names := map[string]string{"sh example": "recipe.sh", "python example": "recipe.py", "yaml": "recipe.yaml"}
	files := map[string]string{}
	for _, m := range block.FindAllStringSubmatch(section, -1) {
		require.Contains(t, names, m[1], title)
		files[names[m[1]]] += m[2]
	}
	return files
}

func TestRecipes_AreOnThePage(t *testing.T) {
	for title := range recipes {
		require.Contains(t, recipeFiles(t, title), "recipe.sh", title)
	}
}

// TestRecipes runs each recipe with the real tool, in namespaces that have only loopback. Its
// script in testdata/recipes supplies the rest of the program, and checks the results.
func TestRecipes(t *testing.T) {
	t.Parallel()
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	for title, environment := range recipes {
		t.Run(title, func(t *testing.T) {
			conda := need.Conda(t, environment)
			need.Command(t, "install mount and util-linux", "bash", "-c", "hash mount unshare")
			dir := t.TempDir()
			checkout(t, root, dir)
			for name, text := range recipeFiles(t, title) {
				require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
			}
			script := "CONDA='" + conda + "'\n"
			for _, name := range []string{"pool", strings.ToLower(title)} {
				text, err := os.ReadFile(filepath.Join("testdata", "recipes", name+".sh"))
				require.NoError(t, err)
				script += string(text)
			}
			t.Log(enter(t, dir, script))
		})
	}
}
