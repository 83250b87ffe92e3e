package agent

import (
	"strings"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/logs"
)

// withException adds the exception in a program's error file to its last lines, or the reason why
// that file could not be read.
func withException(lines, exception string) string {
	switch {
	case strings.HasPrefix(exception, keeper.UnreadError) && lines != "":
		// The last line is the cause of the exit, so it stays last.
		lastLine := strings.LastIndexByte(strings.TrimRight(lines, "\n"), '\n') + 1
		return logs.LastLines([]byte(lines[:lastLine]+exception+"\n"+lines[lastLine:]), false)
	case exception != "" && !strings.Contains(lines, exception):
		return logs.LastLines([]byte(strings.TrimPrefix(lines+"\n"+exception, "\n")), false)
	}
	return lines
}
