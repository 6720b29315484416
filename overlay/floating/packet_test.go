package floating

import (
	"encoding/hex"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"
)

// Frames that keepalived 2.2.7 has sent.
const (
	keepalived4 = "01005e000012020000000002080045c0002000010000ff70d03d0a5b0002e0000012310778010014614c0a5b0050"
	keepalived6 = "33330000001202000000000286dd6c07c888001870fffe80000000000000000000fffe000002" +
		"ff0200000000000000000000000000123107780100145bb1fd000091000000000000000000000080"
	keepalivedVersion2 = "01005e000012020000000002080045c0002800010000ff70d0350a5b0002e0000012" +
		"2107780100015c4b0a5b00500000000000000000"
	keepalivedARP = "ffffffffffff020000000002080600010800060400010200000000020a5b0050ffffffffffff0a5b0050"
)

var (
	ip         = netip.MustParseAddr
	web4, web6 = ip("10.91.0.80"), ip("fd00:91::80")
	ownMAC     = MAC{2, 5: 1}
)

func decode(t testing.TB, text string) []byte {
	frame, err := hex.DecodeString(text)
	if err != nil {
		t.Fatal(err)
	}
	return frame
}

// tcpdump decodes the expected frames without a checksum error, and keepalived accepts the advertisements.
func TestFrames(t *testing.T) {
	for _, c := range []struct {
		frame []byte
		want  string
	}{
		{advertisement(Link{MAC: ownMAC, Source: ip("10.91.0.1")}, Config{VRID: 7, Addrs: []netip.Addr{web4}}, 200),
			"01005e000012020000000001080045c0002000004000ff70903f0a5b0001e00000123107c8010014114d0a5b0050"},
		{advertisement(Link{MAC: ownMAC, Source: ip("fe80::ff:fe00:1")},
			Config{VRID: 7, Addrs: []netip.Addr{web6}}, 200),
			"33330000001202000000000186dd6c000000001870fffe80000000000000000000fffe000001" +
				"ff0200000000000000000000000000123107c80100140bb2fd000091000000000000000000000080"},
		{probe(ownMAC, web4), "ffffffffffff02000000000108060001080006040001020000000001000000000000000000000a5b0050"},
		{probe(ownMAC, web6), "3333ff00008002000000000186dd6c00000000183aff00000000000000000000000000000000" +
			"ff0200000000000000000001ff00008087007c1600000000fd000091000000000000000000000080"},
		{announcement(ownMAC, web4),
			"ffffffffffff020000000001080600010800060400010200000000010a5b00500000000000000a5b0050"},
		{announcement(ownMAC, web6), "33330000000102000000000186dd6c00000000203afffd000091000000000000000000000080" +
			"ff0200000000000000000000000000018800587b20000000fd0000910000000000000000000000800201020000000001"},
	} {
		if got := hex.EncodeToString(c.frame); got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
}

func TestParse(t *testing.T) {
	peer := MAC{2, 5: 2}
	want4 := Packet{MAC: peer, Source: ip("10.91.0.2"), VRID: 7, Priority: 120, Interval: Interval, Tag: 1,
		Addrs: []netip.Addr{web4}}
	withoutPseudoHeader := decode(t, keepalived4)
	be.PutUint16(withoutPseudoHeader[40:], 0)
	be.PutUint16(withoutPseudoHeader[40:], checksum(withoutPseudoHeader[34:]))
	for name, c := range map[string]struct {
		frame []byte
		want  Packet
	}{
		"IPv4":              {decode(t, keepalived4), want4},
		"RFC 9568 checksum": {withoutPseudoHeader, want4},
		"IPv6": {decode(t, keepalived6),
			Packet{MAC: peer, Source: ip("fe80::ff:fe00:2"), VRID: 7, Priority: 120, Interval: Interval, Tag: 0xc888,
				Addrs: []netip.Addr{web6}}},
		"version 2": {decode(t, keepalivedVersion2),
			Packet{MAC: peer, Source: want4.Source, VRID: 7, Priority: 120, Interval: time.Second, Tag: 1,
				Addrs: want4.Addrs}},
		"ARP":                    {decode(t, keepalivedARP), Packet{MAC: peer, Claim: web4}},
		"neighbor advertisement": {announcement(peer, web6), Packet{MAC: peer, Source: web6, Claim: web6}},
	} {
		for _, padding := range []string{"", "padding"} {
			if got, ok := Parse(append(c.frame, padding...)); !ok || !reflect.DeepEqual(got, c.want) {
				t.Errorf("%s: got %+v, %v, want %+v", name, got, ok, c.want)
			}
		}
		for size := range c.frame {
			if _, ok := Parse(slices.Clip(c.frame[:size])); ok {
				t.Errorf("%s: accepted the first %d bytes", name, size)
			}
		}
	}
}

func TestParseRejects(t *testing.T) {
	// changed4 keeps both checksums valid.
	changed4 := func(offset int, value byte) []byte {
		frame := decode(t, keepalived4)
		frame[offset] = value
		header, body := frame[14:34], frame[34:]
		header[10], header[11], body[6], body[7] = 0, 0, 0, 0
		be.PutUint16(header[10:], checksum(header))
		be.PutUint16(body[6:], checksum(body))
		return frame
	}
	changed := func(frame []byte, offset int, value byte) []byte {
		frame[offset] = value
		return frame
	}
	if _, ok := Parse(changed4(35, 8)); !ok {
		t.Fatal("rejected a valid change")
	}
	for name, frame := range map[string][]byte{
		"TTL":             changed4(22, 254),
		"fragment":        changed4(20, 0x20),
		"header length":   changed4(14, 0x4f),
		"protocol":        changed4(23, 17),
		"destination":     changed4(33, 19),
		"version":         changed4(34, 0x41),
		"type":            changed4(34, 0x32),
		"address count":   changed4(37, 2),
		"interval":        changed4(39, 0),
		"header checksum": changed(decode(t, keepalived4), 24, 0),
		"IPv4 checksum":   changed(decode(t, keepalived4), 36, 1),
		"IPv6 checksum":   changed(decode(t, keepalived6), 56, 1),
		"ICMPv6 checksum": changed(announcement(ownMAC, web6), 70, 1),
		"hop limit":       changed(decode(t, keepalived6), 21, 254),
		"ARP link type":   changed(decode(t, keepalivedARP), 15, 6),
		"ARP probe":       probe(ownMAC, web4),
		"IPv6 probe":      probe(ownMAC, web6),
	} {
		if p, ok := Parse(frame); ok {
			t.Errorf("%s: accepted %+v", name, p)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{keepalived4, keepalived6, keepalivedVersion2, keepalivedARP} {
		f.Add(decode(f, text))
	}
	f.Add(announcement(ownMAC, web6))
	f.Fuzz(func(t *testing.T, frame []byte) {
		if p, ok := Parse(slices.Clip(frame)); ok && p.Claim.IsValid() == (p.Interval > 0) {
			t.Errorf("%+v must be either a claim or an advertisement", p)
		}
	})
}
