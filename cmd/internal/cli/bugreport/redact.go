package bugreport

import (
	"regexp"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Servers do not quote credentials or private jobs in logs, alarms, metrics or host records: see
// fsm/rules_access_secrets.go. Two sources remain. An administrator's status describes webhooks,
// and people can paste anything into a label or the reason of a cordon.

// restOfWord stops at the end of a JSON string, but not at an escaped character such as "&".
const restOfWord = `(?:[^\s"\\]|\\u[0-9a-f]{4})*`

// confidential matches a URL, a cluster's secret, and each tlsconf.Kind of token.
var confidential = regexp.MustCompile(`(?:(?i:https?)://|muster-secret-1-|m[tigpb]1-[0-9a-v]{16})` + restOfWord)

func redactText(text []byte) []byte {
	return confidential.ReplaceAllLiteral(text, []byte(fsm.HiddenURL))
}

// redactStatus also hides the hosts of webhooks, since some services put the secret in the host
// name. status may be nil.
func redactStatus(status *musterv1.StatusResponse) {
	settings := status.GetState().GetSettings()
	if settings.GetNotify() != "" {
		settings.Notify = fsm.HiddenURL
	}
	if settings.GetNotifyAllow() != "" {
		settings.NotifyAllow = fsm.HiddenURL
	}
	for _, node := range status.GetNodes() {
		for i, flag := range node.FlagsDiffer {
			if name, _, _ := strings.Cut(flag, "="); name == "notify-allow" {
				node.FlagsDiffer[i] = name + "=" + fsm.HiddenURL
				replaceInAlarms(status, flag, node.FlagsDiffer[i])
			}
		}
	}
	for _, alarm := range status.GetAlarms() {
		if alarm.Kind == "notify" {
			alarm.Text = "a webhook fails or has missed events; 'muster alarm list' has the details"
		}
	}
}

func replaceInAlarms(status *musterv1.StatusResponse, old, replacement string) {
	for _, alarm := range status.Alarms {
		alarm.Text = strings.ReplaceAll(alarm.Text, old, replacement)
	}
}
