package parse

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// A value is a flag with a parser of its own.
type value interface {
	Set(text string) error
	String() string
}

func TestResources_Forms(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		value             value
		accepted, refused map[string]string
	}{
		{
			new(CPUs),
			map[string]string{"4": "4", " 0.5": "0.5", ".25": "0.25", "500m": "0.5", "1500 m": "1.5", "0": "0", "16384": "16384", "1.001": "1.001"},
			map[string]string{
				"": "such as 4", "4G": "such as 4", "500M": "such as 4", "0,5": "decimal point", "-1": "0 to 16384", "1e99": "0 to 16384",
				"0.0001": "steps of 0.001", "0.5m": "steps of 0.001",
			},
		},
		{
			new(Memory),
			map[string]string{
				"16G": "17179869184", "16Gi": "17179869184", "16 GB": "16000000000", "1.5m": "1572864", "1048576": "1048576", "0": "0",
			},
			map[string]string{
				"16": "write 16M for megabytes, or 16G", "16000": "no unit", "-1G": "0 to 64T", "65T": "0 to 64T", "much": "give a size",
			},
		},
		{
			new(TimeLimit),
			map[string]string{
				"4h": "4h0m0s", "7d": "168h0m0s", "2:00:00": "2h0m0s", "1-12:00:00": "36h0m0s", "1y": "8760h0m0s",
				"UNLIMITED": "", "none": "",
			},
			map[string]string{
				"0": "1s to 365d", "0:00:00": "1s to 365d", "-1h": "1s to 365d", "999ms": "1s to 365d", "100y": "1s to 365d", "": "1s to 365d",
				"30": "no unit", "10:00": "minutes and seconds", "1000y": "at most",
			},
		},
		{
			&Amount{Least: 1, Most: 2000},
			map[string]string{"1": "1", "2,000": "2000", "None": "", "unlimited": ""},
			map[string]string{"0": "from 1 to 2000, or none", "2001": "from 1 to 2000", "1.5": "whole number", "": "whole number"},
		},
	} {
		for text, want := range c.accepted {
			assert.NoError(t, c.value.Set(text), "%T %q", c.value, text)
			assert.Equal(t, want, c.value.String(), "%T %q", c.value, text)
		}
		for text, want := range c.refused {
			assert.ErrorContains(t, c.value.Set(text), want, "%T %q", c.value, text)
		}
	}
}

func TestSince(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 3, 31, 12, 0, 0, 0, time.UTC)
	for text, want := range map[string]time.Time{
		"30d": now.AddDate(0, 0, -30), "2 weeks ago": now.AddDate(0, 0, -14), "2026-03-01": time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC),
		"ALL": time.UnixMilli(0), "100y": time.UnixMilli(0),
	} {
		got, err := Since(text, now)
		assert.NoError(t, err, text)
		assert.Equal(t, want.UnixMilli(), got, text)
	}
	for text, want := range map[string]string{
		"-1d": "future", "2026-04-01": "future", "30": "30d for days", "1month": "in days", "01/03/2026": "2026-03-01", "soon": "such as 30d",
	} {
		_, err := Since(text, now)
		assert.ErrorContains(t, err, want, text)
	}
}
