package slurm

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func containerOf(t *testing.T, line string, variables map[string]string) (Container, []string, error) {
	t.Helper()
	typed, _, err := SrunOptions().Parse(strings.Fields(line), "")
	require.NoError(t, err)
	given := slices.Concat(PyxisVariables(func(name string) (string, bool) {
		value, isSet := variables[name]
		return value, isSet
	}), typed)
	if _, err := given.Check(); err != nil {
		return Container{}, nil, err
	}
	return ReadContainer(given, "/home/ann")
}

func TestReadContainer_Images(t *testing.T) {
	for text, want := range map[string]string{
		"debian:13":                             "debian:13",
		"example.org#lab/train:1":               "example.org#lab/train:1",
		"docker://ann@lab.org@example.org:5#a":  "example.org:5#a",
		"example.org/a@sha256:12":               "example.org/a@sha256:12",
		"$oauthtoken@example.org#a:1@sha256:12": "example.org#a:1@sha256:12",
		"../lab+train@1#2.sqsh":                 "/home/lab+train@1#2.sqsh",
	} {
		c, _, err := containerOf(t, "--container-image "+text, nil)
		require.NoError(t, err)
		assert.Equal(t, want, c.Image)
	}
}

func TestReadContainer_ListsGrowAndOverrideVariables(t *testing.T) {
	c, notes, err := containerOf(t, `--container-mounts /a/,./b:/c:ro+rprivate, --container-mounts /a:/a,.:./d
		--container-env A,B --container-env C --container-workdir ../w --container-name n:exec
		--container-writable --no-container-mount-home`,
		map[string]string{
			"PYXIS_CONTAINER_IMAGE": "i", "PYXIS_CONTAINER_MOUNTS": "/x", "PYXIS_CONTAINER_ENTRYPOINT": "0",
		})
	require.NoError(t, err)
	assert.Equal(t, Container{
		Image: "i", Name: "n", Workdir: "/w", Env: []string{"A", "B", "C"}, Writable: true,
		Mounts: []string{"/a:/a", "/home/ann/b:/c:ro", "/home/ann:/d"},
	}, c)
	require.Len(t, notes, 2)
	assert.Contains(t, notes[0], "--no-container-mount-home has no effect")
	assert.Contains(t, notes[1], ":exec in --container-name has no effect")
}

func TestReadContainer_Refusals(t *testing.T) {
	for line, want := range map[string]string{
		"--container-image=":              "the value is empty",
		"--container-image=dockerd://a":   "docker save",
		"--container-mounts=:/a":          "is not a valid mount",
		"--container-mounts=/a:ro":        "is not a valid mount",
		"--container-mounts=tmpfs:/a":     "$SLURM_TMPDIR",
		"--container-mounts=/a:/b:noexec": `"noexec" is not available`,
		"--container-name=../a":           "without a slash",
		"--container-name=a:b":            "or a colon",
		"--container-env=A=1":             "only variable names",
		"--container-save=a.sqsh":         "build the image beforehand",
		"--container-entrypoint":          "begin the command",
	} {
		_, _, err := containerOf(t, line, nil)
		option, _, _ := strings.Cut(line, "=")
		assert.ErrorContains(t, err, option)
		assert.ErrorContains(t, err, want)
	}
}

func TestTranslate_Pyxis(t *testing.T) {
	for line, want := range map[string]string{
		`--container-image a.org\#b --container-mounts /a,/b:/c:ro`: "--image a.org#b --mount /a:/a --mount /b:/c:ro|",
		"--container-image b --container-mounts '/a b'":             "--image b|--container-mounts",
		"--container-image '$(b)' --container-name n":               "|--container-image --container-name",
	} {
		script, err := ReadScript("job.sh", "#!/bin/sh\n#SBATCH "+line)
		require.NoError(t, err)
		flags, others := Translate(script.Settings)
		assert.Equal(t, want, strings.Join(flags, " ")+"|"+strings.Join(others, " "))
	}
}

func TestSplitMount_KeepsColons(t *testing.T) {
	for _, source := range []string{"/a", "/12:30/a", "/a:/b", "/a:ro"} {
		for _, target := range []string{"/data", source} {
			for _, isReadOnly := range []bool{false, true} {
				var c Container
				c.AddMount(source, target, isReadOnly)
				gotSource, gotTarget, gotReadOnly := SplitMount(c.Mounts[0])
				assert.Equal(t, []any{source, target, isReadOnly}, []any{gotSource, gotTarget, gotReadOnly})
			}
		}
	}
}
