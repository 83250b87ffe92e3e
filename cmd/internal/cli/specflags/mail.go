package specflags

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/input"
)

// mailFlags ask for mail about a job. They take the words of sbatch.
type mailFlags struct{ types, users string }

func (f *mailFlags) register(cmd *cobra.Command) {
	flagdef.List(cmd, &f.types, "mail-type", "",
		"events that trigger an email: BEGIN, END, FAIL (which includes hangs), REQUEUE, TIME_LIMIT or ALL; "+
			"requires a mail relay to be configured on the servers",
		NotForShell.At(260))
	flagdef.List(cmd, &f.users, "mail-user", "", "email addresses to notify of the --mail-type events "+
		"(default: your address)", NotForShell.At(270))
}

func (f *mailFlags) apply(cmd *cobra.Command, spec *musterv1.WorldSpec) (err error) {
	if f.users != "" && f.types == "" {
		return parse.Usagef("--mail-user requires a list of events: add --mail-type, such as END,FAIL")
	}
	var note string
	spec.Mail, note, err = ParseMail(f.types, f.users)
	if err != nil {
		return parse.Usagef("%w", err)
	}
	parse.Warn(cmd.ErrOrStderr(), note)
	return nil
}

// ParseMail reads the values of --mail-type and --mail-user. The result is nil if they ask for no
// mail. note names the types of Slurm that have no effect.
func ParseMail(types, users string) (_ *musterv1.Mail, note string, _ error) {
	const begin, end, requeue = musterv1.Mail_OCCASION_BEGIN, musterv1.Mail_OCCASION_END, musterv1.Mail_OCCASION_REQUEUE
	const fail, hang = musterv1.Mail_OCCASION_FAIL, musterv1.Mail_OCCASION_HANG
	occasionsOf := map[string][]musterv1.Mail_Occasion{
		"NONE": {}, "BEGIN": {begin}, "END": {end}, "FAIL": {fail, hang}, "REQUEUE": {requeue},
		"TIME_LIMIT": {musterv1.Mail_OCCASION_TIME_LIMIT}, "ALL": {begin, end, fail, hang, requeue},
	}
	withoutEffect := strings.Fields("ARRAY_TASKS INVALID_DEPEND STAGE_OUT TIME_LIMIT_50 TIME_LIMIT_80 TIME_LIMIT_90")
	mail := &musterv1.Mail{To: input.Entries(users)}
	for _, word := range input.Entries(strings.ToUpper(types)) {
		occasions, isKnown := occasionsOf[word]
		switch {
		case slices.Contains(withoutEffect, word):
			note = fmt.Sprintf("--mail-type %s has no effect: "+
				"Muster supports only BEGIN, END, FAIL, REQUEUE and TIME_LIMIT, and only for a whole job", word)
		case !isKnown:
			return nil, "", fmt.Errorf("--mail-type %.40q: use BEGIN, END, FAIL, REQUEUE, TIME_LIMIT, ALL or NONE", word)
		}
		mail.Occasions = append(mail.Occasions, occasions...)
	}
	if len(mail.Occasions) == 0 {
		return nil, note, nil
	}
	slices.Sort(mail.Occasions)
	mail.Occasions = slices.Compact(mail.Occasions)
	if err := fsm.ValidateMail(mail); err != nil {
		return nil, "", fmt.Errorf("--mail-user: %w", err)
	}
	return mail, note, nil
}
