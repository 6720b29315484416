package socklb

// The generated files hold the programs. After a change of socklb.c, `go generate ./dataplane/socklb` makes them anew,
// with Debian's clang (`test/tools/setup/packages bpf`). TestGenerated compares them with the source.
//
//go:generate ./generate
