package render

import (
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// readOnlyAdvice returns the remedies if a program seems to have failed at a write to its image.
func readOnlyAdvice(spec *musterv1.WorldSpec, exit *musterv1.Exit) string {
	const erofs = "read-only file system" // in the words of C, Python and Go
	image := spec.GetExec().GetImage()
	mayHaveImage := image != nil || spec.GetExec().GetSteps() // a step can have its own
	if !mayHaveImage || image.GetWritable() || !strings.Contains(strings.ToLower(exit.GetLastLines()), erofs) {
		return ""
	}
	if spec.Exec.Steps {
		return "images are read-only; keep results with --container-mounts, or allow writes that are lost with --container-writable"
	}
	return "its image is read-only; keep results with --mount DIR:TARGET, or allow writes that are lost with --writable"
}
