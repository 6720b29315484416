// Package validate checks what users and nodes send before it is stored: labels, mounts, volumes, resource limits and
// the size of every field. A check returns an error of kind api.Invalid and changes nothing.
//
// Rules become stricter over time, so Change rejects only the values that an update changes.
package validate
