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
	"report-interval":   "interval between heartbeats",
	"lease":             "silence after which a proc expires, or a host is lost",
	"grace":             "extra time for members to reconnect to a new leader; unlike --grace of a world, which is proc-timeout here",
	"delivery-timeout":  "time limit for the delivery of an order",
	"start-timeout":     "time limit for a world to become live once it has hosts",
	"eviction-timeout":  "time that a world may be unhealthy before it is stopped, or never",
	"proc-timeout":      "time for a proc to exit after it was asked to stop",
	"stop-margin":       "time after proc-timeout before a stop ends without the missing answers",
	"reserve-after":     "time that a world waits for hosts before room is kept for it, where running worlds have no time limit",
	"shared-members":    "number of members that teams share; each team may have as many as are still free",
	"max-host-failures": "failures of worlds within 24 hours that cordon the host on which they began, or 0 for none",
	"orphan-timeout":    "time without a leader after which procs exit, with --orphan-stop",
	"orphan-stop":       "stop procs that cannot reach a leader for --orphan-timeout",
	"brake-percent":     "percentage of silent agents (hosts, and procs that joined by themselves) above which expiries are suspended",
	"brake-minimum":     "number of silent agents below which expiries are never suspended",
	"request-window":    "time that request ids are remembered",
	"request-table":     "number of request ids that are remembered",
	"retention":         "time that ended worlds and lost hosts stay readable",
	"ended-worlds":      "number of ended worlds that stay readable",
	"history":           "time that a short record of each ended job stays, or 0 for none",
	"events":            "number of events that the cluster keeps",
	"world-events":      "number of events that each world keeps",
	"notify":            "URL that gets all events by HTTP POST, or none",
	"notify-allow":      "names, addresses and networks to which events may be posted, such as hooks.slack.com,10.0.0.0/8; or any, or none",

	"unrequested-devices": "GPUs of new worlds without --gpus or --devices: slot (that of each slot, on hosts with one slot for each GPU; " +
		"else none) or all (also those of other worlds)",
	"topology":      "keys of the labels that keep the ranks of a world close together, from the widest domain on, such as zone,rack; or none",
	"min-run":       "time that a world runs before it may be preempted",
	"preempt-wait":  "time that a preempted world may take to finish its next save",
	"max-grace":     "time that a world may keep hosts after its time limit, its preemption or a drain, or while it runs nothing; or never",
	"promote-after": "time that a world waits until its age counts instead of fair share",
	"xid-classes":   "Xids with another class, such as 109=reset; a class is unknown, ignore, application, reset, reboot or repair",
	"upload-limit":  "greatest size of the files in one uploaded directory",
	"upload-space":  "space for all uploads on each server, compressed; each team may have as much as is still free",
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
