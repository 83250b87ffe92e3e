package form

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestErrorFile_HasTheFormOfALogFile(t *testing.T) {
	const exec = `exec {program: "p"} `
	for fields, want := range map[string]string{
		exec + `error_file: "e"`:                                  "",
		exec + `error_file: "e%r" procs_per_host: 1`:              "",
		exec + `error_file: "e" log_file: "%r" procs_per_host: 1`: "spec.error_file: ranks on several hosts",
		exec + `error_file: "%z"`:                                 "is unknown",
		exec + `error_file: "logs/"`:                              "is a directory",
		`error_file: "e"`:                                         "only a world with a program",
	} {
		requireVerdict(t, want, checkWorldText(t, fields), fields)
	}
	require.NoError(t, checkJobText(t, "", exec+`log_file: "a" error_file: "a"`, exec+`error_file: "b"`))
	require.ErrorContains(t, checkJobText(t, "", exec+`log_file: "a"`, exec+`error_file: "a"`), "one error file")
	require.ErrorContains(t, checkJobText(t, "", exec+`error_file: "a"`, exec+`log_file: "a"`), "one log file")
}
