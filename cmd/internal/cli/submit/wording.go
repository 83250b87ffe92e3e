package submit

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/launch"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// explainTakenName rewords the refusal of a name, and adds the flags that avoid it. It returns any
// other error as it is.
func explainTakenName(cmd *cobra.Command, name string, err error) error {
	if !isAboutName(err) {
		return err
	}
	refusal := client.RefusalOf(err)
	text := regexp.MustCompile(`^cannot (create|change) (job|world) `).ReplaceAllString(refusal.Message, "cannot submit job ")
	text = strings.TrimSuffix(text, "; ask its owner or an operator") // that advice is for changing labels, not for a taken name
	if refusal.Reason == musterv1.Reason_REASON_WORLD_ENDED {
		subject, _, _ := strings.Cut(text, " (")
		text = subject + ", and still has its name: add --replace to reuse the name"
		if cmd.Name() != "shell" { // a shell cannot run again
			text += ", or repeat the job with 'muster again " + name + "'"
		}
	}
	return fmt.Errorf("%s; with --name %s-%%j, each job gets a number", render.OneLine(text), lookup.Stem(name))
}

// outcome returns the error for the end of a world, or nil. For a private world it appends Muster's
// reason for the failure, which is kept only in the last line of the output.
func outcome(world *musterv1.WorldView) error {
	err := launch.Outcome(world)
	exit := world.GetFirstCause().GetExit()
	lines := exit.GetLastLines()
	lastLine := lines[strings.LastIndexByte(lines, '\n')+1:]
	why, isFailure := strings.CutPrefix(lastLine, "muster: ")
	if err != nil && world.GetSpec().GetPrivate() && isFailure {
		return fmt.Errorf("%w: %s", err, render.OneLine(why))
	}
	return err
}
