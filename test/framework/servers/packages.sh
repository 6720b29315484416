# Builds a Debian package with packaging/deb. The first argument names a function of this file, and the second is the
# output directory. By default, a stub replaces shoal-build, which is large.
output=$2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$(git rev-parse --show-toplevel)"
mkdir -p "$work/bin" "$output"
printf '%s\n' '#!/bin/sh' 'echo "this test package has no shoal-build" >&2' 'exit 1' >"$work/bin/shoal-build"

package() { packaging/deb "$version" "$(go env GOARCH)" "$work/bin" "$1"; }

use_programs() {
	ln -s "$1"/{shoald,netctl,shoal-log} "$work/bin"
	version=$("$1/shoald" --version | awk '{print $3}')
	[[ $version = [0-9]* ]] || version=$(packaging/version)
}

current() {
	use_programs "$1"
	package "$output"
}

with_builder() {
	ln -sf "$1/shoal-build" "$work/bin"
	current "$1"
}

broken() {
	use_programs "$1"
	version=$(awk -F'[.+]' '{print $1 "." $2 "." $3 + 1 "+broken"}' <<<"$version")
	# The real daemon takes the place of the stub, and serves the other commands.
	mv "$work/bin/shoald" "$work/bin/shoal-build"
	cat >"$work/bin/shoald" <<-END
		#!/bin/bash
		case \$1 in
		run) echo "shoald: this test package is broken on purpose" >&2; exit 1 ;;
		--version) echo "shoald version $version" ;;
		*) exec -a shoald "\$(dirname "\$0")/shoal-build" "\$@" ;;
		esac
	END
	package "$output"
}

# Arguments: the commit, and the directory with its source.
released() {
	cp -r "$2"/{packaging,docs,README.md} "$work"
	ln -s "$2"/{cmd,go.mod,go.sum} "$work" # the license notices come from the sources
	version=$(sed -n 's/^series=//p' "$2/packaging/version").$(git rev-list --count "$1")+g${1:0:8}
	GOGC=400 CGO_ENABLED=0 go build -C "$2" -buildvcs=false -ldflags "-s -w -X main.version=$version" \
		-o "$work/bin/" ./cmd/{shoald,netctl,shoal-log}
	cd "$work"
	sed -i 's/compression: xz/compression: zstd/' packaging/nfpm.yaml
	package "$work"
	# Concurrent tests must not find an incomplete package.
	cp shoal_*.deb "$output/new.$$"
	mv "$output/new.$$" "$output/$(echo shoal_*.deb)"
}

"$1" "${@:3}"
