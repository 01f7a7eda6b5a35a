# Prepares the new machine $name. It has Debian's packages of Redis and Valkey, whose services do not run yet.
systemctl is-system-running --wait || true
hostname "$name"
cat >/etc/hosts <<'END'
127.0.0.1 localhost
192.0.2.1 db1
192.0.2.2 db2
192.0.2.3 db3 s3.example.com
END
ln -s /opt/rclone/bin/rclone /usr/local/bin

# The operator has built the server under test.
useradd --create-home admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
mkdir ~admin/target
ln -s /opt/new ~admin/target/release
