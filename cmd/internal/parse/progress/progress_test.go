package progress

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func at(step uint64, phase string) Report { return Report{Step: step, HasStep: true, Phase: phase} }

// forms are texts of files, by what they report.
var forms = map[Report][]string{
	{}:              {"", "\n", " \r\n\t", "\ufeff", "\x00\x00"},
	at(0, ""):       {"0", " 0 \n", "0.0", "tensor(0.)"},
	at(1<<63-1, ""): {"9223372036854775807"},
	at(12, ""): {
		"12", "12\n", "012", "+12", "12.0", "12.", "12.000", "1.2e1", "1.200000e+01",
		"12\r\n", "\ufeff12\r\n", "\t12\t", "\u00a012", `"12"`, "[12]",
		"\xff\xfe1\x002\x00\r\x00\n\x00", "\xfe\xff\x001\x002", "\x00\x00\x0012\n", "\x1b[32m12\x1b[0m\n",
		"12/1000", "12 / 1000", "12 of 1000", "12/1,000", "12/?", "[12/1000]", "12.0/1000.0",
		"step 12", "step=12", "Step: 12", "STEP\t12", "step   12", "step = 12", "step 12/1000",
		"Step [12/1000]", "step 12 (1.2%)", "step 12 0.345",
		"iter 12", "iteration: 12", "steps=12", "epoch 12", "batch 12", "Training step 12", "12 loss=0.3 lr=1e-4", "12 batch=32",
		"epoch 3 step 12", "epoch=3,step=12,loss=0.4", "Epoch [3/10], Step [12/1000], Loss: 0.4", "epoch 3 batch 12", "step 2 global_step 12",
		"2026-03-01 09:30:00,123 INFO step 12", "max_steps=1000 step=12", "step 12 took long, step time 3",
		"tensor(12)", "tensor(12.)", "tensor([12])", "tensor(12, device='cuda:0')", "step tensor(12)", "np.int64(12)", "np.float32(12.0)",
		"Array(12, dtype=int32)", "tf.Tensor(12, shape=(), dtype=int64)",
		`{"step": 12}`, `{"loss":0.4,"step":12,"tag":""}`, `{'step': 12, 'phase': None}`, "{\n  \"step\": 12,\n  \"loss\": 0.4\n}\n",
		`{"phase": "", "step": 12}`, "phase 2 step 12",
		"10\n11\n12\n", "11\r\n12\r\n\r\n", "11\n12", "99\n12\n", "11 save\n12\n", "step,loss\n12\n", "{\"step\": 11}\n{\"step\": 12}\n",
		"\r10\r11\r12", "11\r12\r", "11/1000\b\b\b\b\b\b\b12/1000",
		"\r  1%|          | 11/1000 [00:01<01:30, 9.9it/s]\rEpoch 3:   1%|▏         | 12/1000 [00:01<01:30,  9.9it/s]",
		"12it [00:01,  9.9it/s]",
		"12/1000 [>.....] - ETA: 3s - loss: 0.4", "12/1000 ━━━━ 3s 5ms/step - loss: 0.4",
	},
	at(1200, ""): {"1,200", "1_200", "1.2e3", "12E2", "1,200.0", "step 1,200", "1,200/10,000", "tensor(1.2000e+03)"},
	at(12, "save"): {
		"12 save\n", "12\tsave", "12   save", "12.0 save", "12/1000 save", "step 12 save", "step=12, save",
		"12 phase=save", "phase=save step=12",
		`{"step": 12, "phase": "save"}`, "11\n12 save\n", "12\nsave\n", "12\nsave",
	},
	// These look like the names of steps, but are phases.
	at(12, "step"):    {"12 step"},
	at(12, "steps"):   {"12 steps"},
	{Phase: "step12"}: {"step12"},
	{Phase: "save"}:   {"save", "save\r\n", "load\nsave\n", "phase: save", `{"phase": "save"}`},

	{Step: 120, HasStep: true, Partial: "12"}:           {"119\n120\n12", "\r120\r12"},
	{Step: 120, HasStep: true, Partial: "st"}:           {"step 120\nst"},
	{Step: 120, HasStep: true, Partial: `{"step":`}:     {"{\"step\": 120}\n{\"step\": "},
	{Step: 120, HasStep: true, Unreadable: "loss: 0.4"}: {"step: 120\nloss: 0.4\n"},
}

var unreadable = []string{
	"-1", "step -1", "1.5", "1.200", "12,5", "45%", "1.2k", "3 12", "12 0.4", "step 1 200", "12:30", "2026-03-01", "03/01 12:00:00", "0x10",
	"9223372036854775808", "1e99", "1e999999999", "120 save now", "save 120", "120 \xff", "120 a/b",
	"epoch 3 sample 12", "batch=32 seen=1200",
	"step 11 step 12", `{"step": 11}{"step": 12}`, `{"best": {"step": 5}, "step": 12}`, "epoch 1 batch 11 epoch 1 batch 12",
	"step 11step 12", "step=11step=12", "step 11 loss 0.4step 12 loss 0.3", "11 loss=0.412 loss=0.3",
	`{"step": 12, "phase": "ｓａｖｅ"}`, `{"step": null}`, `{"step": NaN}`,
	"steps: 1000, done: 12", "step:", `{"loss": 0.4}`, "{}", "tensor([1, 2])", "...", strings.Repeat("x", 65),
}

func TestParse_Forms(t *testing.T) {
	for want, texts := range forms {
		for _, text := range texts {
			assert.Equal(t, want, Parse(text), "%q", text)
		}
	}
	for _, text := range unreadable {
		assert.Equal(t, Report{Unreadable: text}, Parse(text+"\n"), "%q", text)
	}
}

func endOf(text string) (Report, error) {
	return End([]byte(text[max(len(text)-Window, 0):]), int64(len(text)))
}

func TestRead_OnlyTheEnd(t *testing.T) {
	var steps strings.Builder
	for step := range 300_000 {
		fmt.Fprintln(&steps, step)
	}
	for name, c := range map[string]struct {
		text string
		want Report
		err  error
	}{
		"megabytes of steps":       {text: steps.String(), want: at(299_999, "")},
		"truncated without a seek": {text: strings.Repeat("\x00", 1<<20) + "12\n", want: at(12, "")},
		"a cut line is no step":    {text: "x" + strings.Repeat(" ", Window) + "12\nsave\n", want: Report{Phase: "save"}},
		"a hole":                   {text: strings.Repeat("\x00", 1<<20), err: ErrLongLine},
		"one line":                 {text: strings.Repeat("12 ", 1<<18), err: ErrLongLine},
		"one line with an end":     {text: "7\n" + strings.Repeat("12 ", 1<<18) + "\n", err: ErrLongLine},
	} {
		got, err := endOf(c.text)
		assert.ErrorIs(t, err, c.err, name)
		assert.Equal(t, c.want, got, name)
	}
	got, err := End(nil, 1<<20)
	require.NoError(t, err, "it was truncated after its size was read")
	require.Zero(t, got)
}

// FuzzParse checks that the clean forms mean what they say, that each result has a clean form, and
// that an appended line wins.
func FuzzParse(f *testing.F) {
	for _, texts := range forms {
		for _, text := range texts {
			f.Add(text)
		}
	}
	for _, text := range unreadable {
		f.Add(text)
	}
	cleanForm := regexp.MustCompile(`^(\d{1,128})(?: ([A-Za-z][A-Za-z0-9_.-]{0,63}))?$`)
	f.Fuzz(func(t *testing.T, text string) {
		got := Parse(text)
		if match := cleanForm.FindStringSubmatch(strings.TrimSpace(text)); match != nil {
			if step, err := strconv.ParseUint(match[1], 10, 63); err == nil {
				require.Equal(t, at(step, match[2]), got)
			}
		}
		require.Equal(t, at(got.Step, got.Phase), Parse(fmt.Sprintf("%d %s", got.Step, got.Phase)))
		appended := text + "\n7 save\n"
		read, err := endOf(appended)
		require.NoError(t, err)
		require.Equal(t, at(7, "save"), read)
	})
}
