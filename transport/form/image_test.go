package form

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestImage_Form(t *testing.T) {
	digest := ` digest: "sha256:` + strings.Repeat("a", 64) + `"`
	pinned := `name: "lab/train"` + digest
	for _, c := range []struct{ image, want string }{
		{pinned, ""},
		{pinned + ` mounts {source: "/a"} mounts {source: "/a" target: "/b"}`, ""},
		{digest, "image.name"},
		{`name: "lab/train"`, "64 hexadecimal digits"},
		{`name: "lab/train" digest: "sha256:../a"`, "64 hexadecimal digits"},
		{`name: "a\nb"` + digest, "control character"},
		{`name: "` + strings.Repeat("a", maxPath+1) + `"` + digest, "at most 4096"},
		{pinned + ` mounts {}`, "begins with /"},
		{pinned + ` mounts {source: "/a" target: "b"}`, "begins with /"},
		{pinned + ` mounts {source: "/a\0"}`, "control character"},
		{pinned + strings.Repeat(` mounts {source: "/a"}`, maxMounts+1), "at most 64"},
	} {
		entryPoint := "exec {image {" + c.image + "}}"
		requireVerdict(t, c.want, checkWorldText(t, entryPoint), c.image)
		requireVerdict(t, c.want, checkJobText(t, "", `exec {program: "sh"}`, entryPoint), c.image)
	}
}

func TestImage_ReportsAreBounded(t *testing.T) {
	pulls := []*musterv1.HostUsage_Pull{{World: "w", Trouble: strings.Repeat("a", 256)}}
	require.NoError(t, hostUsage(&musterv1.HostUsage{Pulls: slices.Repeat(pulls, 256)}))
	require.ErrorContains(t, hostUsage(&musterv1.HostUsage{Pulls: slices.Repeat(pulls, 257)}), "at most 256")
	pulls[0].Trouble += "a"
	require.ErrorContains(t, hostUsage(&musterv1.HostUsage{Pulls: pulls}), "trouble")
	require.ErrorContains(t, hostUsage(&musterv1.HostUsage{NoImages: strings.Repeat("a", maxText+1)}), "no_images")
}
