package batch

import (
	"context"
	"fmt"
	"slices"

	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/cli/submit"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/form"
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

func (s *submission) takesWholeHosts() bool {
	return s.given.Has("exclusive") && s.given.Value("exclusive") == ""
}

// applyMail follows --mail-type and --mail-user if the cluster sends mail. A wrong value only gets
// a note, since scripts with such values ran while these options were ignored.
func (s *submission) applyMail(spec *musterv1.WorldSpec, caller *musterv1.WhoAmIResponse) {
	if len(caller.MailDomains) == 0 || !s.given.Has("mail-type") {
		return
	}
	isAboutMail := func(setting slurm.Setting) bool { return setting.Name == "mail-type" || setting.Name == "mail-user" }
	s.ignoredNote, _ = slices.DeleteFunc(slices.Clone(s.given), isAboutMail).Check()
	mail, note, err := specflags.ParseMail(s.given.Value("mail-type"), s.given.Value("mail-user"))
	if mail != nil {
		by := form.Submitter{Owner: caller.Owner, UnixUser: caller.GetGrant().GetUnixUser(), Claimed: unixName()}
		_, err = form.MailAddresses(mail.To, by, caller.MailDomains)
	}
	if err != nil {
		s.notef("warning: the job sends no mail: %v", err)
		return
	}
	s.siteNotes = append(s.siteNotes, note)
	spec.Mail = mail
}
