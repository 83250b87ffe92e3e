// Package systemd tests Muster as the manual installs it: on Debian, under the shipped units, with
// cgroup 2. Only "make test-systemd" runs these tests.
//
// They share one machine in qemu, which has no network device and forgets its disk in the end. The
// tests run outside of it, one at a time, and send it shell scripts through a serial port. So they
// cannot harm the developer's machine, and they can print the journal of a guest that hangs.
//
// A new test begins with installed, and undoes its changes to the machine in t.Cleanup. If it needs
// another package in the guest, add that to .ci/systemd-image.
package systemd
