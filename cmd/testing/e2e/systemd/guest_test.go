package systemd

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"
)

// patience bounds a boot, a script and a wait. Emulation on a busy machine is very slow.
const patience = 5 * time.Minute

// Without no_timer_check, the kernel panics if qemu gets too little processor time at the start.
// With norandmaps, qemu translates a program only once.
const kernelFlags = "root=/dev/vda rw console=ttyS0 loglevel=5 no_timer_check mitigations=off " +
	"norandmaps cryptomgr.notests systemd.show_status=no systemd.journald.forward_to_console=yes " +
	"systemd.default_timeout_start_sec=300"

// A guest is a running qemu. .ci/systemd-image describes the protocol of its shell.
type guest struct {
	qemu    *exec.Cmd
	scripts io.Writer
	answers chan string
	// lost is set when an answer has not come. A later one could belong to the wrong script.
	lost error
}

// powerOn starts qemu. The first answer marks the end of the boot.
func powerOn() (*guest, error) {
	if err := os.WriteFile(*journal, nil, 0o644); err != nil {
		return nil, err
	}
	escape := strings.NewReplacer(",", ",,").Replace
	// setpriv ends qemu if this process is killed.
	qemu := exec.Command("setpriv", "--pdeathsig", "KILL", "qemu-system-x86_64",
		"-nodefaults", "-display", "none", "-nic", "none", "-accel", "tcg", "-m", "2G", "-snapshot",
		"-kernel", *image+"/kernel", "-initrd", *image+"/initrd", "-append", kernelFlags,
		"-drive", "if=virtio,format=raw,file="+escape(*image)+"/disk",
		"-drive", "if=virtio,format=raw,file="+escape(*files),
		"-serial", "file:"+*journal, "-device", "virtio-rng", "-device", "virtio-serial",
		"-chardev", "stdio,id=shell", "-device", "virtserialport,chardev=shell,name=shell")
	qemu.Stderr = os.Stderr
	in, err := qemu.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := qemu.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := qemu.Start(); err != nil {
		return nil, err
	}
	g := &guest{qemu: qemu, scripts: in, answers: make(chan string)}
	go func() {
		defer close(g.answers)
		for lines := bufio.NewReader(out); ; {
			line, err := lines.ReadString('\n')
			if err != nil {
				return
			}
			g.answers <- line
		}
	}()
	return g, nil
}

func (g *guest) powerOff() {
	_ = g.qemu.Process.Kill()
	_ = g.qemu.Wait()
}

// call runs a script, and returns its output and whether it succeeded. An error concerns the guest.
func (g *guest) call(script string) (out string, ok bool, err error) {
	if g.lost != nil {
		return "", false, g.lost
	}
	// If the write fails or blocks, answer reports the reason.
	go func() { _, _ = io.WriteString(g.scripts, script+"\x00") }()
	return g.answer()
}

func (g *guest) answer() (out string, ok bool, err error) {
	select {
	case line, open := <-g.answers:
		if open {
			code, encoded, _ := strings.Cut(line, " ")
			text, err := base64.StdEncoding.DecodeString(encoded)
			return strings.TrimSpace(string(text)), code == "0", err
		}
		g.lost = fmt.Errorf("qemu has ended: %v", g.qemu.Wait())
	case <-time.After(patience):
		g.lost = fmt.Errorf("the guest or its script hangs: no answer within %v", patience)
	}
	return "", false, g.lost
}
