package puller

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	it "muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

func skopeo(t *testing.T, layout, format string) string {
	need.Command(t, "install skopeo", "skopeo", "--version")
	path := t.TempDir() + "/image.tar"
	convert := exec.Command("skopeo", "--insecure-policy", "--tmpdir", t.TempDir(),
		"copy", "oci:"+layout, format+":"+path)
	convert.Env = append(os.Environ(), "XDG_DATA_HOME="+t.TempDir(), "_CONTAINERS_ROOTLESS_UID=1") // for its cache
	out, err := convert.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return save(t, read(t, path))
}

// sif wraps a squashfs, with the offsets that files of Apptainer have.
func sif(t *testing.T, architecture string, squashfs []byte) string {
	const table, second, data = 4096, 4096 + 585, 32768
	head := make([]byte, data)
	copy(head[32:], "SIF_MAGIC\x0001\x00"+architecture)
	for offset, value := range map[int]uint32{
		88: 2, 96: table, second: 0x4004, second + 4: 1, second + 17: data, second + 201: 1, second + 205: 2,
	} {
		binary.LittleEndian.PutUint32(head[offset:], value)
	}
	return save(t, append(head, squashfs...))
}

func TestPull_AllSourcesGiveTheSameTree(t *testing.T) {
	program := it.File("bin/su", "program").WithMode(0o6755)
	program.Uid, program.PAXRecords = os.Getuid(), map[string]string{"SCHILY.xattr.user.overlay.opaque": "y"}
	img := it.Image(t, it.Config{}, it.Layer(t,
		it.Dir("bin"), program, it.HardLink("bin/same", "bin/su"), it.Symlink("sbin", "/bin"),
		it.Dir("closed").WithMode(0o555), it.File("devices ä", "no device")))
	want := listing{
		"bin": "/", "bin/su": "program", "bin/same": "program", "sbin": "-> /bin",
		"closed": "/", "devices ä": "no device",
	}
	modes := map[string]uint32{"bin": 0o755, "bin/su": 0o755, "closed": 0o755, "sbin": 0o777}
	squashfs := func(t *testing.T) string {
		return it.Squashfs(t, it.RootDir(t, img), "-p", "dev d 755 0 0", "-p", "dev/null c 666 0 0 1 3")
	}
	for kind, write := range map[string]func(*testing.T) string{
		"docker":           func(t *testing.T) string { return it.DockerArchive(t, img) },
		"oci":              func(t *testing.T) string { return it.OCIArchive(t, img) },
		"layout":           func(t *testing.T) string { return it.Layout(t, img) },
		"directory":        func(t *testing.T) string { return it.RootDir(t, img) },
		"docker of skopeo": func(t *testing.T) string { return skopeo(t, it.Layout(t, img), "docker-archive") },
		"oci of skopeo":    func(t *testing.T) string { return skopeo(t, it.Layout(t, img), "oci-archive") },
		"sqsh":             squashfs,
		"sif":              func(t *testing.T) string { return sif(t, "00", read(t, squashfs(t))) },
		"gzip": func(t *testing.T) string {
			var packed bytes.Buffer
			out := gzip.NewWriter(&packed)
			_, err := out.Write(read(t, it.DockerArchive(t, img)))
			require.NoError(t, errors.Join(err, out.Close()))
			return save(t, packed.Bytes())
		},
	} {
		t.Run(kind, func(t *testing.T) {
			check := func(t *testing.T, r Request, uid, gid uint32) {
				mustPull(t, r)
				require.Equal(t, want, list(t, r.Dir))
				for name, mode := range modes {
					s := stat(t, r.Dir, name)
					require.Equal(t, []uint32{mode, uid, gid}, []uint32{s.Mode & 0o7777, s.Uid, s.Gid}, name)
					require.EqualValues(t, it.Modified.Unix(), s.Mtim.Sec, name)
				}
				require.EqualValues(t, 2, stat(t, r.Dir, "bin/su").Nlink)
				_, err := unix.Getxattr(r.Dir+"/bin/su", "user.overlay.opaque", nil)
				require.Error(t, err)
			}
			name := write(t)
			check(t, request(t, name), uint32(os.Getuid()), uint32(os.Getgid()))
			t.Run("other user", func(t *testing.T) {
				check(t, asOtherUser(t, request(t, name)), otherUser.Uid, otherUser.Gid)
			})
		})
	}
}

func TestPull_OldDockerArchiveWithARepeatedLayer(t *testing.T) {
	file := it.File("shadow", "unreadable").WithMode(0)
	config, err := it.Image(t, it.Config{}, it.PlainLayer(t, file), it.PlainLayer(t, file)).RawConfigFile()
	require.NoError(t, err)
	r := request(t, save(t, it.Tar(t,
		it.Symlink("a/layer.tar", "../b/layer.tar"), it.File("b/layer.tar", string(it.Tar(t, file))),
		it.File("c.json", string(config)),
		it.File("manifest.json", `[{"Config": "c.json", "Layers": ["b/layer.tar", "a/layer.tar"]}]`))))
	mustPull(t, r)
	require.EqualValues(t, 0o400, stat(t, r.Dir, "shadow").Mode&0o777)
}

func TestPull_ChangedSource(t *testing.T) {
	img := imageOf(t, it.File("deep/a", ""))
	archive, dir := it.DockerArchive(t, img), it.RootDir(t, img)
	for name, file := range map[string]string{archive: archive, dir: dir + "/deep/a"} {
		during, before := request(t, name), request(t, name)
		during.Reserve = func(_, _ uint64) error { return os.Chtimes(file, time.Time{}, time.Unix(1, 0)) }
		requireRefusal(t, during, "has changed")
		requireRefusal(t, before, "has changed")
		require.Empty(t, list(t, before.Dir))
	}
}

func TestPull_BadFiles(t *testing.T) {
	img := imageOf(t, it.File("a", noise(10_000)))
	for name, cause := range map[string]string{
		save(t, nil):                 "not an image",
		save(t, []byte(noise(2000))): "not an image",
		save(t, read(t, it.DockerArchive(t, img))[:5000]):             "incomplete",
		save(t, it.Tar(t, it.File("bin/sh", ""))):                     "neither manifest.json nor index.json",
		it.Layout(t, img, imageOf(t)):                                 "several images",
		it.Layout(t, it.Image(t, it.Config{Env: []string{"A=\x00"}})): "contain a NUL",
		sif(t, "11", nil): "built for linux/s390x",
	} {
		requireRefusal(t, request(t, name), cause)
	}
}

func TestPull_BadSquashfs(t *testing.T) {
	need.Command(t, "install squashfs-tools", "mksquashfs", "-version")
	dir := t.TempDir()
	requireRefusal(t, request(t, save(t, []byte("hsqs"+noise(100)))), "unsquashfs failed")

	r := request(t, it.Squashfs(t, dir, "-p", "sparse f 644 0 0 head -c 5000000 /dev/zero"))
	r.Reserve = func(bytes, _ uint64) error {
		require.Greater(t, int(bytes), 5_000_000)
		return errTooLarge
	}
	requireRefusal(t, r, errTooLarge.Error())
	require.Empty(t, list(t, r.Dir))

	t.Setenv("PATH", dir)
	requireRefusal(t, r, "install squashfs-tools")
}

func TestSettings_OfEnroot(t *testing.T) {
	result := mustPull(t, request(t, it.RootDir(t, imageOf(t,
		it.File("etc/environment", "# comment\nPATH=\"/opt/bin:/bin\"\nNEEDS=cuda>=12 brand=tesla\n"),
		it.File("etc/rc", "cd \"/my app\" || exit 1\nexec 'python3'\n")))))
	require.Equal(t, []string{"NEEDS=cuda>=12 brand=tesla", "PATH=/opt/bin:/bin"}, result.Env)
	require.Equal(t, []string{"/bin/sh", "/etc/rc"}, result.Entrypoint)
	require.Equal(t, "/my app", result.WorkingDir)
}

func TestSettings_OfApptainer(t *testing.T) {
	result := mustPull(t, request(t, it.RootDir(t, imageOf(t,
		it.File(apptainerRun[1:], "#!/bin/sh\n"),
		it.File(".singularity.d/env/10-docker2singularity.sh", `export PATH="/bin"
export A="${A:-"it's \"\$5\" {a} \d"}"`),
		it.File(".singularity.d/env/90-environment.sh", `
	export PATH=/opt/bin:$PATH B='$A b' # comment
	C=/lib${C:+:$C}; export C
	export COMMAND=$(date)
	export CACHE=$HOME/cache
	if false; then
		export CONDITIONAL=1
	fi
	export D=${C}64`)))))
	require.Equal(t, []string{`A=it's "$5" {a} \d`, "B=$A b", "C=/lib", "D=/lib64", "PATH=/opt/bin:/bin"}, result.Env)
	require.Equal(t, []string{apptainerRun}, result.Entrypoint)
	require.Equal(t, errBadSettings, variables{"A": "a"}.readScript(strings.Repeat("A=$A$A\n", 100)))
}
