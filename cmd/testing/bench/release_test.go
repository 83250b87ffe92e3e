package main

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRelease_ComparesFiguresOfTheSameRound(t *testing.T) {
	for isRate, want := range map[bool]string{true: "row 20 40 4 0.5 5", false: "row 20 40 0.25 0.2 2"} {
		figures := map[string][]float64{"old": {10, 20, 40}, "new": {40, 100, 20}}
		var order []string
		row := releaseRow{"row", "row", isRate, func(_ context.Context, binary string) (float64, error) {
			order = append(order, binary)
			return figures[binary][(len(order)-1)/2], nil
		}}
		cells, err := (&releaseConfig{release: "old", tree: "new", rounds: 3}).measureInTurn(t.Context(), row)
		require.NoError(t, err)
		require.Equal(t, want, strings.Join(cells, " "))
		require.Equal(t, []string{"old", "new", "new", "old", "old", "new"}, order)
	}
}

func TestRelease_PrintsTheChosenRowsThatSucceed(t *testing.T) {
	row := func(name string, err error) releaseRow {
		return releaseRow{name, name, true, func(context.Context, string) (float64, error) { return 1, err }}
	}
	rows := []releaseRow{row("broken", errors.New("no leader")), row("other", nil), row("sound", nil)}
	cfg := releaseConfig{release: "old", tree: "new", rounds: 1, only: "sound,broken"}
	var out strings.Builder
	require.EqualError(t, cfg.compare(t.Context(), &out, rows), "broken with old: no leader")
	require.Regexp(t, `^ABOVE.*\nsound( +1){5}\n$`, out.String())

	cfg.only = "joins,tasks"
	require.EqualError(t, cfg.compare(t.Context(), io.Discard, releaseRows("")), `-only: there is no row "tasks"; -h lists them`)
}
