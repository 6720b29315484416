package treecopy

import (
	"archive/tar"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// The extended attributes in which Linux stores POSIX ACLs.
const (
	accessACLXattr  = "system.posix_acl_access"
	defaultACLXattr = "system.posix_acl_default"
)

// The tags of ACL entries, from linux/posix_acl.h. The kernel requires the entries in this order.
const (
	tagOwner uint16 = 1 << iota
	tagUser
	tagOwningGroup
	tagGroup
	tagMask
	tagOther
)

var (
	aclTags      = map[string]uint16{"user": tagOwner, "group": tagOwningGroup, "mask": tagMask, "other": tagOther}
	namedACLTags = map[string]uint16{"user": tagUser, "group": tagGroup}
)

// aclEntry is one entry of an ACL. The ID matters only for tagUser and tagGroup.
type aclEntry struct {
	tag, permissions uint16
	id               uint32
}

// aclReader converts the ACLs that GNU tar, bsdtar and restic write as text to extended attributes.
type aclReader struct {
	// ids caches the node's users and groups, by "user:NAME" and "group:NAME".
	ids map[string]string
}

// apply adds the ACLs of a tar header to the entry. An ACL that the archive also contains as an extended attribute is
// taken from there, because the attribute has numeric IDs.
func (r *aclReader) apply(h *tar.Header, e *entry) error {
	if h.PAXRecords["SCHILY.acl.ace"] != "" {
		return errors.New("NFSv4 ACLs are not supported: create the archive with --no-acls")
	}
	for record, xattr := range map[string]string{
		"SCHILY.acl.access": accessACLXattr, "SCHILY.acl.default": defaultACLXattr,
	} {
		text := h.PAXRecords[record]
		if text == "" || e.xattrs[xattr] != "" || e.fileType() == unix.S_IFLNK {
			continue
		}
		acl, err := r.parse(h, text)
		if err != nil {
			return fmt.Errorf("read the ACL: %w", err)
		}
		if xattr == accessACLXattr {
			// bsdtar writes the owning group's permissions into the mode. On Linux, those bits are the ACL's mask.
			e.mode = e.mode&^0o777 | aclMode(acl)
			if len(acl) == 3 {
				continue // the mode says it all
			}
		}
		e.xattrs[xattr] = encodeACL(acl)
	}
	return nil
}

// parse reads entries such as "user:anna:rw-", which are separated by newlines or commas, and sorts them.
func (r *aclReader) parse(h *tar.Header, text string) (acl []aclEntry, err error) {
	var tags uint16
	for line := range strings.FieldsFuncSeq(text, func(c rune) bool { return c == '\n' || c == ',' }) {
		line, _, _ = strings.Cut(line, "#")
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		parsed, err := r.parseEntry(h, line)
		if err != nil {
			return nil, err
		}
		acl, tags = append(acl, parsed), tags|parsed.tag
	}
	required := tagOwner | tagOwningGroup | tagOther
	if len(acl) > 3 {
		required |= tagMask
	}
	if tags&required != required {
		return nil, fmt.Errorf("%.200q lacks the entry for the owner, the group, the mask or other users", text)
	}
	slices.SortFunc(acl, func(a, b aclEntry) int { return cmp.Or(cmp.Compare(a.tag, b.tag), cmp.Compare(a.id, b.id)) })
	return acl, nil
}

// parseEntry reads TYPE:QUALIFIER:PERMISSIONS. If the qualifier is a name, bsdtar appends the ID as a fourth field.
func (r *aclReader) parseEntry(h *tar.Header, text string) (aclEntry, error) {
	fields := strings.Split(text, ":")
	if len(fields) < 3 || len(fields) > 4 || strings.Trim(fields[2], "rwx-") != "" {
		return aclEntry{}, fmt.Errorf("the entry %.100q is invalid", text)
	}
	kind, name := fields[0], fields[1]
	parsed := aclEntry{tag: aclTags[kind], id: math.MaxUint32}
	for i, letter := range "xwr" {
		if strings.ContainsRune(fields[2], letter) {
			parsed.permissions |= 1 << i
		}
	}
	if name != "" {
		parsed.tag = namedACLTags[kind]
	}
	if parsed.tag == 0 {
		return parsed, fmt.Errorf("the entry %.100q is invalid", text)
	}
	if name == "" {
		return parsed, nil
	}
	if len(fields) == 4 {
		name = fields[3]
	}
	id, err := strconv.ParseUint(name, 10, 32)
	if err != nil {
		id, err = strconv.ParseUint(r.lookUp(h, kind, name), 10, 32)
	}
	if err != nil {
		return parsed, fmt.Errorf("the node has no %s named %.100q: create the archive with `tar --acls --xattrs`, "+
			"which also stores the numeric IDs", kind, name)
	}
	parsed.id = uint32(id)
	return parsed, nil
}

// lookUp returns the ID of a user or group, or "" if the name is unknown. GNU tar writes names even with
// --numeric-owner, and it resolves them on the machine that extracts the archive.
func (r *aclReader) lookUp(h *tar.Header, kind, name string) string {
	key := kind + ":" + name
	switch {
	case key == "user:"+h.Uname:
		return strconv.Itoa(h.Uid)
	case key == "group:"+h.Gname:
		return strconv.Itoa(h.Gid)
	case r.ids[key] != "":
	case kind == "user":
		if found, err := user.Lookup(name); err == nil {
			r.ids[key] = found.Uid
		}
	default:
		if found, err := user.LookupGroup(name); err == nil {
			r.ids[key] = found.Gid
		}
	}
	return r.ids[key]
}

// aclMode returns the permission bits of a file with this sorted access ACL.
func aclMode(acl []aclEntry) uint32 {
	var owner, group, other uint16
	for _, e := range acl {
		switch e.tag {
		case tagOwner:
			owner = e.permissions
		case tagOwningGroup, tagMask: // the mask comes later, and takes precedence
			group = e.permissions
		case tagOther:
			other = e.permissions
		}
	}
	return uint32(owner<<6 | group<<3 | other)
}

// encodeACL returns the value of the extended attribute, as defined in linux/posix_acl_xattr.h.
func encodeACL(acl []aclEntry) string {
	const version = 2
	value := binary.LittleEndian.AppendUint32(nil, version)
	for _, e := range acl {
		value = binary.LittleEndian.AppendUint16(value, e.tag)
		value = binary.LittleEndian.AppendUint16(value, e.permissions)
		value = binary.LittleEndian.AppendUint32(value, e.id)
	}
	return string(value)
}
