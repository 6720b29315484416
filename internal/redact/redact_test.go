package redact

import (
	"maps"
	"strings"
	"testing"
)

func TestMountOptionsHideEveryFormOfCredential(t *testing.T) {
	for list, want := range map[string]string{
		"addr=nas,nfsvers=4.1,rw,async":                "addr=nas,nfsvers=4.1,rw,async",
		"username=u,password=hunter2,vers=3.0":         "username=u,password=*,vers=3.0",
		"pass=hunter2,password2=hunter2b,ro":           "pass=*,password2=*,ro",
		"password=hun,,uid=ter2,gid=5":                 "password=*,gid=5",
		"password=hunter2,,,gid=5":                     "password=*,gid=5",
		"password=hun,ter2,uid=5":                      "password=*,uid=5",
		"PASSWORD=hun ter2":                            "PASSWORD=*",
		"user=DOMAIN/u%hunter2,sec=ntlmssp":            "user=DOMAIN/u%*,sec=ntlmssp",
		"name=admin,secret=AQATSKdNGBnwLhAAnNDKnH65==": "name=admin,secret=*",
		"guest,password=":                              "guest,password=",
	} {
		want = strings.ReplaceAll(want, "*", Mask)
		if got := MountOptions(list); got != want {
			t.Errorf("%s is shown as %s, want %s", list, got, want)
		}
		// The form of an error from github.com/moby/sys/mount.
		message := Text("mount //nas/share:/data, data: "+list+": permission denied", map[string]string{"o": list})
		if strings.Contains(message, "ter2") || strings.Contains(message, "AQAT") ||
			!strings.HasPrefix(message, "mount //nas/share:/data") ||
			!strings.HasSuffix(message, " permission denied") {
			t.Errorf("%s: the message is %q", list, message)
		}
	}
}

func TestOptionsOfDrivers(t *testing.T) {
	type options = map[string]string
	for _, c := range []struct{ got, want options }{
		{VolumeOptions("", options{"type": "cifs", "device": "//u:p/w@nas/share"}),
			options{"type": "cifs", "device": "//" + Mask + "@nas/share"}},
		{VolumeOptions("local", options{"device": "//nas/mail/a@b"}), options{"device": "//nas/mail/a@b"}},
		{VolumeOptions("rclone", options{"remote": ":s3,x=y:", "empty": ""}), options{"remote": Mask, "empty": ""}},
		{LogOptions(options{"splunk-token": "1", "splunk-url": "https://u:p@host:8088", "tag": "key={{.ID}}"}),
			options{"splunk-token": Mask, "splunk-url": "https://" + Mask + "@host:8088", "tag": "key={{.ID}}"}},
	} {
		if !maps.Equal(c.got, c.want) {
			t.Errorf("got %v, want %v", c.got, c.want)
		}
	}
}

func TestTextKeepsTheRestOfAMessage(t *testing.T) {
	for message, want := range map[string]string{
		"sshpass -p x sshfs -p 22: exit status 1": "sshpass -p * sshfs -p 22: exit status 1",
		"data: password2=hunter2: no such file":   "data: password2=*: no such file",
		"no node matches node.labels.key==ssd":    "no node matches node.labels.key==ssd",
	} {
		got := Text(message, map[string]string{"port": "22", "password": "x"})
		if want = strings.ReplaceAll(want, "*", Mask); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
