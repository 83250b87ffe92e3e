package jobfile

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOver_KeepsRestartKeysOnlyWithRestarts(t *testing.T) {
	level := func(pairs string) jobValues {
		values := jobValues{}
		for pair := range strings.FieldsSeq(pairs) {
			key, text, _ := strings.Cut(pair, "=")
			values[key] = jobValue{texts: []string{text}, isRemoved: text == "null"}
		}
		return values
	}
	for _, c := range []struct {
		top, role string
		keeps     bool
	}{
		{"requeue=true", "on-failure=stop", true},
		{"requeue=true", "requeue=no", false},
		{"requeue=true", "requeue=null", false},
		{"requeue=false on-failure=restart-job", "on-failure=stop", false},
		{"requeue=true restart=all", "requeue=false", true},
	} {
		merged := level(c.role).over(level("max-restarts=2 " + c.top))
		require.Equal(t, c.keeps, merged.has("max-restarts"), "%s below %s", c.role, c.top)
	}
}
