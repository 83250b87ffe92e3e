# Runs Postfix with strict settings on 127.0.0.1:25, with all its files in the new directory $1.
# It delivers the mail for ann, bob and full at example.org to $1/mail/NAME/new. While $1/access has
# a line for an address, it answers with that line.
set -eu
dir=$1
mkdir -p "$dir/etc" "$dir/queue"
install -d -o postfix "$dir/data"
install -d -o nobody "$dir/mail"
echo 'full@example.org 452 4.2.2 mailbox full' >"$dir/access"
cat >"$dir/etc/main.cf" <<END
compatibility_level = 3.6
queue_directory = $dir/queue
data_directory = $dir/data
maillog_file = /dev/stdout
myhostname = relay.example.org
mydestination =
alias_maps =
inet_protocols = ipv4
smtpd_peername_lookup = no
# Each connection gets a new process, which reads the file "access" again.
max_use = 1

strict_rfc821_envelopes = yes
strict_7bit_headers = yes
smtpd_helo_required = yes
smtpd_helo_restrictions = reject_invalid_helo_hostname, reject_non_fqdn_helo_hostname
smtpd_sender_restrictions = reject_non_fqdn_sender
smtpd_relay_restrictions = reject_unauth_destination
smtpd_recipient_restrictions = reject_non_fqdn_recipient, check_recipient_access texthash:$dir/access
smtpd_data_restrictions = reject_unauth_pipelining

virtual_mailbox_domains = example.org
virtual_mailbox_base = $dir/mail
virtual_mailbox_maps = inline:{ann@example.org=ann/, bob@example.org=bob/, full@example.org=full/}
virtual_uid_maps = static:$(id -u nobody)
virtual_gid_maps = static:$(id -g nobody)
END
cat >"$dir/etc/master.cf" <<END
127.0.0.1:25 inet n - n - - smtpd
cleanup unix n - n - 0 cleanup
qmgr unix n - n 300 1 qmgr
rewrite unix - - n - - trivial-rewrite
bounce unix - - n - 0 bounce
defer unix - - n - 0 bounce
trace unix - - n - 0 bounce
anvil unix - - n - 1 anvil
proxymap unix - - n - - proxymap
virtual unix - n n - - virtual
postlog unix-dgram n - n - 1 postlogd
END
# Postfix waits for files that are so new that an editor may still be writing them.
touch -d '1 minute ago' "$dir"/etc/*
exec /usr/sbin/postfix -c "$dir/etc" start-fg
