package cli

import "github.com/stretchr/testify/require"

// access records how a colleague and a host come and go.
func (s *session) access() {
	s.command("whoami")
	s.prose("If you can read the cluster's secret, you do not need to log in.\n" +
		"[Control access](../../guides/security.md) explains identities and roles.")
	s.runs("muster whoami")

	s.command("access add")
	s.runs("muster access add ann --role reader > ann.invitation")
	s.runs("muster access add gpu --role host --uses 100 > gpu.invitation")
	s.hidden(func() { s.runs("cp gpu.invitation /srv") })
	s.prose("To add a host, copy `gpu.invitation` to the machine, and start the agent there:")
	const line = "muster host --login /srv/gpu.invitation --machine node-7 --state-dir /var/lib/muster/7"
	host, _ := s.launch(line, "joined")
	s.record(line+" &", "")

	s.command("login")
	s.prose("This invitation grants the `reader` role, which is not allowed to stop worlds:")
	s.runs("muster login ann.invitation")
	s.exits(1, "muster world stop train")
	s.command("logout")
	s.runs("muster logout")

	s.command("access group")
	s.runs("muster access group research --role user --team lab")
	s.runs("muster access group")
	s.runs("muster access group research --remove")

	s.command("access list")
	s.runs("muster access list")
	s.command("access revoke")
	s.runs("muster access revoke gpu/node-7")
	require.Equal(s.t, 1, host.Ended())
	s.runs("muster access revoke ann")
	s.runs("muster access revoke gpu")
	s.prose("To see a record of these changes, run `muster watch --access --from 1`.")
	s.command("access ca")
	s.runs("muster access ca > ca.pem")
	s.command("cluster secure")
	s.runs("muster cluster secure")

	s.command("secret new")
	s.runs("muster secret new > secret")
	s.runs("muster secret new --add /var/lib/muster/secret")
	s.command("secret rotate")
	s.until("muster secret rotate", matches(""))
	s.command("secret retire")
	s.until("muster secret retire", matches(""))
	s.command("secret webhook")
	s.runs("muster secret webhook https://ci.example.org/muster > key")
}
