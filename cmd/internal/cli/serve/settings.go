package serve

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/parse"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/webhook"
)

// settingUsage describes each setting for the help of the server's flags.
var settingUsage = map[string]string{
	"report-interval": "interval between heartbeats",
	"lease":           "time without a heartbeat after which a proc expires or a host is considered lost",
	"grace": "extra time for members to reconnect to a new leader; " +
		"not related to a world's --grace, whose cluster setting is proc-timeout",
	"delivery-timeout":  "timeout for a message between members that use the Go SDK; must be at least the lease",
	"start-timeout":     "time limit for a world to become live after it is assigned hosts",
	"eviction-timeout":  "time that a world can be unhealthy before it is stopped, or never",
	"proc-timeout":      "time that a proc has to exit after it is asked to stop",
	"stop-margin":       "extra time after proc-timeout that a stop waits for procs to respond before it finishes without them",
	"reserve-after":     "time that a world waits before capacity is reserved for it on hosts whose running worlds have no time limit",
	"shared-members":    "number of members shared by all teams; a team can use at most as many as remain free",
	"max-host-failures": "number of world failures that can originate on a host within 24 hours before the host is cordoned, or 0 for no limit",
	"orphan-timeout":    "time without a leader after which procs exit, if --orphan-stop is set",
	"orphan-stop":       "stop procs that cannot reach a leader for longer than --orphan-timeout",
	"brake-percent":     "percentage of unresponsive agents (hosts, and procs that joined on their own) above which lease expiry is suspended",
	"brake-minimum":     "minimum number of unresponsive agents required to suspend lease expiry",
	"request-window":    "time for which request IDs are kept to detect retries",
	"request-table":     "number of request IDs that are kept to detect retries",
	"retention":         "time for which ended worlds can still be viewed, and absent hosts without a cordon are remembered",
	"ended-worlds":      "number of ended worlds that can still be viewed",
	"history":           "time for which the summary, the logs and the results of each ended job are kept, or 0 for no history",
	"events":            "number of events that the cluster keeps",
	"world-events":      "number of events that each world keeps",
	"notify":            "webhook URL that receives all events by HTTP POST, or none",
	"notify-allow":      "host names, addresses and networks that webhooks can be sent to, such as hooks.slack.com,10.0.0.0/8; or none; or any, with which only administrators can name a server's own addresses",

	"unrequested-devices": "GPUs visible to new worlds that specify neither --gpus nor --devices: " +
		"slot (one GPU per slot on hosts that have one slot per GPU, and none on other hosts) or all (all GPUs, including those of other worlds)",
	"topology":     "host label keys used to place a world's ranks close together, starting with the widest domain, such as zone,rack; or none",
	"min-run":      "minimum time that a world runs before it can be preempted",
	"preempt-wait": "time that a preempted world has to finish its next checkpoint",
	"max-grace": "maximum time that a world can keep its hosts after its time limit, a preemption or a drain, " +
		"or while it is not running anything; or never",
	"promote-after": "waiting time after which a world is scheduled by age instead of by fair share",
	"xid-classes": "overrides for the classes of NVIDIA Xid errors, such as 109=reset; " +
		"the classes are unknown, ignore, application, reset, reboot and repair",
	"upload-limit": "maximum total size of the files in one uploaded directory",
	"upload-space": "disk space for all compressed uploads on each server; a team can use at most as much as remains free",

	"visibility": "who can see the owner, size, state and times of a job: " +
		"team (its own team) or pool (all users); other teams never see its name, command or output",
	"default-partition": "partition for jobs of sbatch, salloc and srun that do not specify --partition, or none to run them on any host",
}

// settingFlag is the flag of one cluster setting.
type settingFlag struct {
	fsm.Setting
	isGiven bool // on the command line, in a variable or in the file
}

func (f *settingFlag) Set(text string) (err error) {
	change, err := parse.Setting(f.Name, f.Kind, text)
	f.Value, f.Text, f.List = change.GetValue(), change.GetText(), change.GetList()
	f.isGiven = true
	return err
}

func (f *settingFlag) Type() string {
	switch f.Kind {
	case fsm.SettingSwitch:
		return "bool"
	case fsm.SettingCount:
		return "uint"
	case fsm.SettingSize:
		return "size"
	case fsm.SettingURL, fsm.SettingList, fsm.SettingKeys, fsm.SettingChoice:
		return "string"
	}
	return "duration"
}

// settingFlags are the settings that a server proposes for a new cluster.
type settingFlags []*settingFlag

func (f *settingFlags) register(cmd *cobra.Command, maxGraceNs int64) {
	defaults := fsm.DefaultSettings()
	defaults.MaxGraceNs = &maxGraceNs
	for _, s := range fsm.ListSettings(defaults) {
		setting := &settingFlag{Setting: s}
		*f = append(*f, setting)
		flag := cmd.Flags().VarPF(setting, s.Name, "", settingUsage[s.Name])
		if s.Kind == fsm.SettingSwitch {
			flag.NoOptDefVal = "true"
		}
	}
}

// unset returns the names of the flags that were not given.
func (f settingFlags) unset() (names []string) {
	for _, setting := range f {
		if !setting.isGiven {
			names = append(names, setting.Name)
		}
	}
	return names
}

// settings returns the flags' values, after validation.
func (f settingFlags) settings() (*musterv1.Settings, error) {
	all := fsm.DefaultSettings()
	for _, setting := range f {
		change := &musterv1.SettingChange{Name: setting.Name, Value: setting.Value, Text: setting.Text, List: setting.List}
		if err := fsm.ApplyChange(all, change); err != nil {
			return nil, &parse.UsageError{Err: err}
		}
	}
	if err := fsm.ValidateSettings(all); err != nil {
		return nil, &parse.UsageError{Err: err}
	}
	if _, err := webhook.ParseAllowed(all.NotifyAllow); err != nil {
		return nil, &parse.UsageError{Err: err}
	}
	return all, nil
}
