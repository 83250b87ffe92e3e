package parse

import (
	"fmt"
	"math"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/render"
	"muster/fsm"
)

// forms maps texts to their results. "CLEAN ! TEXT" has a warning that contains TEXT, and "? TEXT"
// is an error that does.
type forms map[string]string

func (f forms) check(t *testing.T, read Reader) {
	t.Helper()
	for text, want := range f {
		clean, warning, err := read(text)
		if cause, isError := strings.CutPrefix(want, "? "); isError {
			assert.ErrorContains(t, err, cause, "%q is read as %q", text, clean)
			continue
		}
		want, wantWarning, warns := strings.Cut(want, " ! ")
		assert.NoError(t, err, text)
		assert.Equal(t, want, clean, text)
		assert.Equal(t, warns, warning != "", "%q: %s", text, warning)
		assert.Contains(t, warning, wantWarning, text)
	}
}

// asReader prints the result of a parser.
func asReader[T any](parse func(string) (T, error)) Reader {
	return func(text string) (string, string, error) {
		value, err := parse(text)
		return fmt.Sprint(value), "", err
	}
}

func TestIntegers(t *testing.T) {
	forms{
		"8": "8", " 8\r": "8", "+8": "8", "-8": "-8", "8.0": "8", "007": "7", "08": "8",
		"010": "10 ! octal form of 8", "-010": "-10 ! of -8",
		"0x10": "16", "0o10": "8", "0b10": "2", "1_000": "1000", "1,000": "1000", "10\u00a0000": "10000", "1E3": "1000", "1.5e3": "1500",
		"65535": "65535", "65536": "? from -10 to 65535", "-11": "? from -10 to 65535", "1e99": "? from -10 to 65535",
		"1.000": "? a thousands separator", "10k": "? 1000 or of 1024", "0,1": "? not a list", "8,5": "? not a list or a fraction",
		"8.5": "? give a whole number", "": "? give a whole number", "0x": "? give a whole number", "1e999": "? give a whole number",
		"1/1": "? give a whole number", strings.Repeat("0", 101): "? give a whole number",
	}.check(t, IntegerReader(-10, math.MaxUint16))
	forms{"18446744073709551615": "18446744073709551615", "18446744073709551616": "? from 0 to"}.check(t, IntegerReader(0, math.MaxUint64))
	forms{"NOW": "now", " 1,000": "1000", "010": "10"}.check(t, ReadNumberOrWord)
}

func TestSizes(t *testing.T) {
	forms{
		"4096": "4096", "-1": "-1", "0": "0", "0x10": "16", "010": "10 ! octal",
		"1e6": "1000000", "100B": "100", "0b": "0", "2 bytes": "2",
		"64MiB": "67108864", "64 mib": "67108864", "64Mi": "67108864", "512m": "536870912", "1G": "1073741824", "1.5G": "1610612736",
		"1GB": "1000000000", "1kB": "1000", "1,024K": "1048576", "1T": "1099511627776", "0.0001K": "1",
		"1,5G": "? decimal point", "10%": "? give a size", "G": "? give a size", "1X": "? give a size", "9000P": "? at most",
	}.check(t, ReadSize)
}

func TestDurations(t *testing.T) {
	forms{
		"0": "0s", "1h30m": "1h30m0s", "1.5h": "1h30m0s", "-1s": "-1s", "500ms": "500ms", " 3s\r": "3s",
		"7d": "168h0m0s", "1w": "168h0m0s", "1y": "8760h0m0s", "1.5d": "36h0m0s", "1d12h": "36h0m0s", "-1d": "-24h0m0s",
		"5min": "5m0s", "5 min": "5m0s", "2 hours": "2h0m0s", "30sec": "30s", "1 day, 2 hours": "26h0m0s", "1h 30m": "1h30m0s",
		"5S": "5s", "1H30M": "1h30m0s", "5MIN": "5m0s", "7D": "168h0m0s", "500MS": "500ms",
		"01:30:00": "1h30m0s", "100:00:05": "100h0m5s", "2-00:00:00": "48h0m0s", "2-12": "60h0m0s", "1-01:30": "25h30m0s",
		"30": "? write 30s for seconds, or 30m for minutes", "1h30": "? 30 has no unit", "10:00": "? write 10m00s or 10h00m",
		"5M": "? minutes or months", "1month": "? in days", "1,5h": "? decimal point", "300y": "? at most 292 years",
		"": "? give a duration", "soon": "? give a duration", "5 parsecs": "? give a duration", "never": "? give a duration",
	}.check(t, ReadDuration)
	forms{"Never": "0s", "1d": "24h0m0s"}.check(t, ReadDurationOrNever)
	forms{"NEVER": "never", "UNLIMITED": "never", "1d": "24h0m0s", "0s": "? above 0", "30": "? no unit"}.check(t, asReader(setTimeout))
	forms{
		"1s-5m": "1s 5m0s", "0s": "0s 0s", "0-5m": "0s 5m0s", "1 sec - 5 min": "1s 5m0s", "00:00:01-00:05:00": "1s 5m0s",
		"1-00:00:00": "24h0m0s 24h0m0s", "2-12": "? 2 has no unit", "5m-1s": "? the first and the longest",
		"-1s": "? the first and the longest",
	}.check(t, asReader(backoff))
	forms{
		"5m": "5m0s", "AUTO, save = 1d,": "never save=24h0m0s", "5 min,start=00:20:00": "5m0s start=20m0s",
		"300": "? 300 has no unit", "start=10:00": "? minutes and seconds",
		",": "? give a duration or auto", "=5m": "? give a duration or auto",
	}.check(t, asReader(hangAfter))
	forms{"1h,30m": "1h,30m ! only the last", "1h,save=2h": "1h,save=2h"}.check(t, ReadHangAfter)
}

func setTimeout(text string) (*Timeout, error) {
	timeout := &Timeout{AllowNever: true}
	return timeout, timeout.Set(text)
}

func backoff(text string) (string, error) {
	first, longest, err := Backoff(text)
	return fmt.Sprint(first, longest), err
}

func hangAfter(text string) (string, error) {
	h, err := HangAfter(text)
	result := render.TimeoutText(h.GetAfterNs())
	for _, phase := range h.GetPhases() {
		result += " " + phase.GetPhase() + "=" + render.TimeoutText(phase.GetAfterNs())
	}
	return result, err
}

func TestTimes(t *testing.T) {
	now := time.Date(2026, 3, 1, 13, 0, 0, 0, time.FixedZone("CET", 3600))
	const want = "2026-03-01T04:12:30Z"
	const unzoned = " ! no zone"
	forms{
		want: want, "2026-03-01t04:12:30z": want, "2026-03-01T05:12:30+01:00": want, "2026-03-01T04:12:30.250Z": "2026-03-01T04:12:30.25Z",
		"2026-03-01 04:12:30 UTC": want, "since 2026-03-01 04:12:30 UTC (7h ago)": want, "(2026-03-01 04:12:30 UTC)": want,
		"2026-03-01 04:12:30": want + unzoned, "2026-03-01T04:12:30": want + unzoned, "2026/03/01 04:12:30": want + unzoned,
		"2026-02-28 22:42:30 -0530": want, "2026-03-01 05:12:30 +0100 CET": want, "2026-03-01 05:12:30 CET": want,
		"2026-03-01 06:12:30 UTC+2": want, "Sun Mar  1 04:12:30 UTC 2026": want, "Sun, 01 Mar 2026 04:12:30 GMT": want,
		"Sun 2026-03-01 04:12:30 UTC": want, "1772338350": want, "@1772338350": want, "1772338350000": want,
		"2026-03-01 04:12 UTC": "2026-03-01T04:12:00Z", "2026-03-01": "2026-03-01T00:00:00Z" + unzoned,
		"04:12:30": want + unzoned, "23:00Z": "2026-02-28T23:00:00Z", "10 min ago": "2026-03-01T11:50:00Z", "now": "2026-03-01T12:00:00Z",
		"01/03/2026 04:12": "? the day or the month", "2026-03-01 04:12:30 IST": "? zone IST", "4:12 pm": "? 24-hour clock",
		"2026-02-30 04:12:30": "? give a time", "10 ago": "? no unit", "soon": "? give a time",
		"2026-03-01T05:12:30+01:60": "? give a time", "2026-03-01T05:11:30+00:59": want,
	}.check(t, func(text string) (clean, warning string, err error) {
		at, zoned, err := Time(text, now)
		if !zoned {
			warning = "no zone"
		}
		return at.UTC().Format(time.RFC3339Nano), warning, err
	})
}

func TestLists(t *testing.T) {
	forms{
		"3,5-7": "[3 5 6 7]", "[5-7, 3]": "[3 5 6 7]", "3 5 - 7,": "[3 5 6 7]", "5–7": "[5 6 7]", "{5..7}": "[5 6 7]", "010,8.0": "[8 10]",
		"": "? give ranks", "-1": "? give ranks", "7-5": "? give ranks",
		"99999999999999999999": "? give ranks", "0-10000": "? more than 10000",
	}.check(t, asReader(ranks))
	forms{"": "[]", "64-66, 2,": "[2 64 65 66]", "0": "? 1 to 255", "256": "? 1 to 255"}.check(t, asReader(ExitCodes))
	forms{
		"2,3": "[2 3]", "2x3X4": "[2 3 4]", "(2, 3)": "[2 3]", "010": "[10]", "": "? dimensions", "2,0": "? dimensions", "x3": "? dimensions",
	}.check(t, asReader(func(text string) ([]uint32, error) {
		shape, err := Shape(text)
		return shape.GetDims(), err
	}))
	forms{"29500:29599": "29500-29599", " 29500 - 29599": "29500-29599", "1,2": "1,2"}.check(t, ReadPorts)
	forms{"Live, FAILED,": "live,failed", `"live"`: "live", `a"b`: "? without quotation marks"}.check(t, ReadWords)
	forms{"w/007": "w 7", "w[00]": "w 0", "w/10": "w 10", "w/-1": "? rank"}.check(t, func(text string) (string, string, error) {
		world, rank, err := WorldOrProc(text)
		if err != nil {
			return "", "", err
		}
		return fmt.Sprint(world, " ", *rank), "", nil
	})
}

func ranks(text string) ([]uint32, error) { return Ranks("--ranks", text) }

func TestDevices(t *testing.T) {
	const four = `0,1,2,3 ! is read as "0,1,2,3"`
	forms{
		"0,1,2,3": "0,1,2,3", "0, 1,": "0,1", "auto": "auto", "none": "none", "": "", "-1": "-1", "g0,g1": "g0,g1", "0,0": "0,0",
		"GPU-89-32,MIG-GPU-1/2/0": "GPU-89-32,MIG-GPU-1/2/0", "0-1,GPU-1": "0,1,GPU-1 ! is read as",
		"0-3": four, "0 1 2 3": four, "[0-1,2,3]": four, "0,1,1-3": four, "00;01;cuda:2;3": four, "3-0": four,
		"all": "auto ! auto", "AUTO": "auto ! auto", "None": "none ! none", "0-999999999": "0-999999999 ! at most 1024",
	}.check(t, ReadDevices)
}

func labels(text string) (clean, warning string, err error) {
	texts := strings.Split(text, "|")
	labels, err := Labels("--label", texts)
	var pairs []string
	for _, label := range labels {
		pairs = append(pairs, label.GetKey()+"="+label.GetValue())
	}
	return strings.Join(pairs, "|"), strings.Join(LabelWarnings("--label", texts), "\n"), err
}

func TestLabels(t *testing.T) {
	forms{
		"b=2|a=1": "a=1|b=2", "a=": "a=", "zones=a,b": "zones=a,b", "note=two words": "note=two words", "separator=,": "separator=,",
		`json={"a":1,"b":2}`: `json={"a":1,"b":2}`, `dn=cn=a\,ou=b`: `dn=cn=a,ou=b ! is read as "dn=cn=a,ou=b"`,
		"gpu=h100,rack=b": "gpu=h100|rack=b ! as 2 labels", "zones=a,b, rack = c,": "rack=c|zones=a,b ! as 2 labels",
		"a=,b=": "a=|b= ! as 2 labels", "a=1,b=2|b=2": "a=1|b=2 ! as 2 labels",
		"gpu = h100": `gpu=h100 ! is read as "gpu=h100"`, "a=b,": `a=b ! is read as "a=b"`,
		// Earlier releases accepted these.
		"dn=cn=a,ou=b,ou=c": "dn=cn=a,ou=b,ou=c ! given twice", "a=1,b=2|b=3": "a=1,b=2|b=3 ! read literally", " =v": " =v ! empty key",
		"x": "? give key=value", "": "? give key=value", "a=1|a=2": "? given twice",
	}.check(t, labels)
	variables, err := Variables([]string{"A= x,B=y"})
	require.NoError(t, err)
	require.Equal(t, "A= x,B=y", render.LabelsText(variables))
	require.Len(t, variables, 1)
}

func peerList(text string) (clean, warning string, err error) {
	peers, warnings, err := Peers(text)
	var entries []string
	for _, peer := range peers {
		entries = append(entries, peer.Name+"="+peer.Address)
	}
	return strings.Join(entries, ","), strings.Join(warnings, "\n"), err
}

func TestAddresses(t *testing.T) {
	forms{
		"": "", "n1=a:1,n2=b:2": "n1=a:1,n2=b:2", "n1 = a, n2=https://b:2/ n3=::1,": "n1=a:7380,n2=b:2,n3=[::1]:7380",
		"n[1,3]=gpu[08-09]:1": "n1=gpu08:1,n3=gpu09:1", "gpu[1-2]": "gpu1=gpu1:7380,gpu2=gpu2:7380",
		"10.0.0.[7-8]:1":    "n1=10.0.0.7:1,n2=10.0.0.8:1",
		"n1=a:1,n2=b:99999": "n1=a:1,n2=b:99999 ! the port", "n1=b:99999": "? the port", "n1=a,n2=b/c": "? give host:port",
		"n1=": "? name=host:port", "=a": "? name=host:port", "n1=gpu[1-2]": "? equally long range", "n[1-2000]": "? at most 1024",
	}.check(t, peerList)
	forms{
		"a,b:1,[::1],::2": "a,b:1,[::1],::2", "a, b c,": "a,b,c", "127.0.0.[1-3]:5": "127.0.0.1:5,127.0.0.2:5,127.0.0.3:5",
		"https://a:1/,http://[::1]": "a:1,[::1]", "": "", "node[1-3": "? NAME or NAME:PORT",
		":1": "? NAME or NAME:PORT", "a=b": "? NAME or NAME:PORT",
	}.check(t, ReadHeads)
	forms{"a, b:1": "a:7380,b:1", "a,b:99999": "a:7380 ! using the other", "7380": `? --join "7380": this is a port`}.
		check(t, func(text string) (string, string, error) {
			addresses, warning, err := Servers("--join", text)
			return strings.Join(addresses, ","), warning, err
		})
}

func TestPaths(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", "/home/ann")
	require.NoError(t, os.MkdirAll("~/used/ranks", 0o700))
	const kept = "~/used ! stays ./~/used, since that path exists and is not empty; move it to /home/ann/used"
	forms{"~/data": "/home/ann/data ! is read as /home/ann/data", "~/used": kept, "./~/used": "./~/used", "": ""}.check(t, ReadDirectory)
	forms{
		"~/new/file": "/home/ann/new/file", "~/file": "/home/ann/file ! not as ./~/file", "~/used": kept, "-": "-",
	}.check(t, ReadPath)
	forms{"~/used": "/home/ann/used", "~": "/home/ann"}.check(t, ReadRemoteDirectory)
}

func change(text string) (string, error) {
	c, err := Change(text)
	kind, _ := fsm.KindOfSetting(c.GetName())
	return c.GetName() + "=" + fsm.Setting{Kind: kind, Value: c.GetValue(), Text: c.GetText()}.String(), err
}

func TestSettings(t *testing.T) {
	forms{
		"retention=7d": "retention=168h0m0s", "Start_Timeout = 01:30:00": "start-timeout=1h30m0s",
		"eviction-timeout=Never": "eviction-timeout=never",
		"orphan-stop=Yes":        "orphan-stop=true", "events=10,000": "events=10000",
		"events=0100": "events=100", "brake-percent=30%": "brake-percent=30",
		"notify=NONE": "notify=none", "lease=20": "? no unit", "events=30%": "? whole number", "events=4294967296": "? from 0 to",
	}.check(t, asReader(change))
}

// FuzzReaders: no text causes a panic or the message of a library, a clean form is read as itself,
// and the labels and durations of earlier releases stay valid.
func FuzzReaders(f *testing.F) {
	for _, seed := range []string{
		"010", "1,000", "1.5GiB", "1d 2h", "2-00:00:00", "1s-5m", "5m,start=1h", "[0-3, 7]", "2x3", "a=b,c = d\\,e=f", "yes", "~/x", "lease=1d",
		"n[1-2]=https://gpu[01-02]:7380/", "[fe80::1%eth0]:1", "Sun Mar 1 04:12:30 UTC 2026", "2026-03-01T04:12:30.5+01:00",
	} {
		f.Add(seed)
	}
	cleaners := []Reader{IntegerReader(math.MinInt64, math.MaxUint64), ReadSize, ReadDuration, ReadBool, ReadWord, ReadServer, ReadHeads}
	others := []Reader{
		ReadDevices, ReadTime, ReadPorts, ReadWords, ReadPath, ReadHangAfter, labels, peerList,
		asReader(ranks), asReader(Shape), asReader(ExitCodes), asReader(backoff), asReader(hangAfter), asReader(change),
	}
	f.Fuzz(func(t *testing.T, text string) {
		for i, read := range append(others, cleaners...) {
			clean, _, err := read(text)
			if err != nil {
				for _, foreign := range []string{"strconv.", "time: ", "parsing time", "missing port"} {
					require.False(t, strings.Contains(err.Error(), foreign) && !strings.Contains(strings.ToLower(text), foreign[:4]), err)
				}
			} else if i >= len(others) {
				again, warning, err := read(clean)
				require.NoError(t, err, "reader %d: %q", i, clean)
				require.Equal(t, clean, again+warning, "reader %d", i)
			}
		}
		if _, earlier := literalLabels("", []string{text}); earlier == nil {
			_, err := Labels("", []string{text})
			require.NoError(t, err)
		}
		if earlier, err := time.ParseDuration(text); err == nil {
			d, _ := Duration(text)
			require.Equal(t, earlier, d)
		}
	})
}
