// Package packaging has the files of the Debian package and of releases.
package packaging
