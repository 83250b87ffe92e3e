package jobs

import (
	"context"
	"errors"
	"strings"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// rewordForPart corrects a final refusal that says "job NAME" of a task or a replica.
func rewordForPart(err error, found *musterv1.FindJobResponse) error {
	if client.RefusalOf(err) == nil || base.ExitCode(err) != base.ExitFailed || errors.Is(err, context.Canceled) {
		return err
	}
	return errors.New(strings.ReplaceAll(err.Error(), "job "+client.FoundName(found), render.FoundSubject(found)))
}
