package batch

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/cli/submit"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/form"
	"muster/transport/input"
)

// This file has the parts of a submission that depend on how the cluster is set up: the defaults of
// the caller's team, and mail.

// applyDefaults gives the job its team's defaults where the options name no CPUs or no memory. They
// act like --cpus-per-gpu, --mem-per-gpu and --mem-per-cpu. A job on whole hosts gets none.
func (s *submission) applyDefaults(ctx context.Context, cluster *client.Cluster, team string) error {
	if s.takesWholeHosts() {
		return nil
	}
	limits, err := submit.TeamLimits(ctx, cluster, team)
	if err != nil {
		return err
	}
	megabytes := func(bytes uint64) int { return int((bytes + megabyte - 1) / megabyte) }
	s.size.ApplyDefaults(slurm.Defaults{
		CPUsPerGPU:   int((limits.GetDefaultMilliCpusPerGpu() + milliPerCPU - 1) / milliPerCPU),
		MemoryPerGPU: megabytes(limits.GetDefaultMemoryBytesPerGpu()),
		MemoryPerCPU: megabytes(limits.GetDefaultMemoryBytesPerCpu()),
	})
	if s.size.HasDefaultCPUs {
		s.batch.Variables["SLURM_CPUS_PER_GPU"] = fmt.Sprint(s.size.CPUsPerGPU)
	}
	s.exportMemory()
	return nil
}

func (s *submission) takesWholeHosts() bool { return s.given.Has("exclusive") }

// applyMail follows --mail-type and --mail-user if the cluster sends mail. A wrong word only gets
// a warning, and the others still count, since scripts with such words run under Slurm.
func (s *submission) applyMail(spec *musterv1.WorldSpec, caller *musterv1.WhoAmIResponse) {
	if len(caller.MailDomains) == 0 || !s.given.Has("mail-type") {
		return
	}
	isAboutMail := func(setting slurm.Setting) bool { return setting.Name == "mail-type" || setting.Name == "mail-user" }
	s.ignoredNote, _ = slices.DeleteFunc(slices.Clone(s.given), isAboutMail).Check()
	types := s.keepValid(s.mailTypes(), func(word string) error {
		_, _, err := specflags.ParseMail(word, "")
		return err
	})
	mail, note, _ := specflags.ParseMail(strings.Join(types, ","), "")
	s.siteNotes = append(s.siteNotes, note)
	if mail == nil {
		return
	}
	by := form.Submitter{Owner: caller.Owner, UnixUser: caller.GetGrant().GetUnixUser(), Claimed: unixName()}
	checkRecipients := func(to ...string) error {
		_, err := form.MailAddresses(to, by, caller.MailDomains)
		return err
	}
	mail.To = input.Entries(s.given.Value("mail-user"))
	isValid := func(to string) bool { return checkRecipients(to) == nil }
	if slices.ContainsFunc(mail.To, isValid) { // an empty list would mean the job's owner
		mail.To = s.keepValid(mail.To, func(to string) error { return checkRecipients(to) })
	}
	if err := checkRecipients(mail.To...); err != nil {
		s.notef("warning: the job sends no mail: %v", err)
		return
	}
	spec.Mail = mail
}

// mailTypes returns the words of all --mail-type settings that count. NONE cancels earlier ones.
func (s *submission) mailTypes() (words []string) {
	for _, value := range s.given.Values("mail-type") {
		if strings.EqualFold(value, "NONE") {
			words = nil
		}
		words = append(words, input.Entries(value)...)
	}
	return words
}

// keepValid returns the words that pass a check, and warns of each other one.
func (s *submission) keepValid(words []string, check func(string) error) (valid []string) {
	for _, word := range words {
		if err := check(word); err != nil {
			s.notef("warning: %.80q is ignored: %v", word, err)
			continue
		}
		valid = append(valid, word)
	}
	return valid
}
