package form

import (
	"cmp"
	"regexp"
	"strings"
	"sync"
	"unicode"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const maxMounts = 64

var imageDigest = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^sha256:[0-9a-f]{64}$`) })

// image checks the image of a program, which may be nil. Only clients and hosts parse a reference.
func image(img *musterv1.Image) error {
	const field = "spec.exec.image"
	switch {
	case img == nil:
		return nil
	case img.Name == "":
		return Invalid(field+".name", "is empty: give the name of an image in a registry, or an absolute path")
	case !imageDigest().MatchString(img.Digest):
		return Invalid(field+".digest",
			"%.80q: give sha256: and 64 hexadecimal digits, so that all hosts run the same image", img.Digest)
	}
	err := cmp.Or(quotable(field+".name", img.Name), atMost(field+".mounts", len(img.Mounts), maxMounts))
	for _, m := range img.Mounts {
		err = cmp.Or(err, mountPath(field+".mounts.source", m.GetSource()))
		if m.GetTarget() != "" {
			err = cmp.Or(err, mountPath(field+".mounts.target", m.Target))
		}
	}
	return err
}

func mountPath(field, p string) error {
	if !strings.HasPrefix(p, "/") {
		return Invalid(field, "%.80q: give a path that begins with /", p)
	}
	return quotable(field, p)
}

// quotable checks a name or a path that the texts of causes may contain.
func quotable(field, s string) error {
	if strings.ContainsFunc(s, unicode.IsControl) {
		return Invalid(field, "%.80q has a control character: remove it", s)
	}
	return text(field, s, maxPath)
}

// imageUsage checks what the sample of a host says about images.
func imageUsage(u *musterv1.HostUsage) error {
	const field, maxPulls, maxTrouble = "report.usage.pulls", 256, 256
	err := cmp.Or(atMost(field, len(u.GetPulls()), maxPulls), text("report.usage.no_images", u.GetNoImages(), maxText))
	for _, pull := range u.GetPulls() {
		err = cmp.Or(err, world(field+".world", pull.GetWorld()), text(field+".trouble", pull.GetTrouble(), maxTrouble))
	}
	return err
}

func imageLogins(logins []*musterv1.ImageLogin, runsAgain bool) error {
	const field = "image_logins"
	if len(logins) > 0 && !runsAgain {
		return Invalid(field, "are only accepted when a job runs again: omit them")
	}
	err := atMost(field, len(logins), fsm.MaxRoles)
	for _, login := range logins {
		err = cmp.Or(err, text(field+".image", login.GetImage(), maxPath), secrets([]*musterv1.SecretVariable{login.GetCredentials()}))
	}
	return err
}
