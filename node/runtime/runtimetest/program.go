package runtimetest

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Program is the path of the test program in the suite's image.
const Program = "/program"

// Image is the name of the suite's image.
const Image = "shoal/runtimetest:latest"

// ready is what run and stubborn print once they handle signals.
const ready = "ready"

// Main is the program in the suite's image. Its arguments select what it does:
//
//	run              until a signal
//	stubborn         as run, but SIGTERM does nothing
//	exit N           end at once with the code N
//	print TEXT N     write TEXT N times to standard output and once to standard error, then end
//	cat              write to standard output what standard input gives, until it ends
//	terminal         print the size of the terminal whenever a signal tells that it is new
//	env              print the environment, user and directory, then end
//	touch PATH       write a file that says here
//	files PATH…      print files, then end
//	own PATH…        print files with their modes and owners, then end
//	mount PATH       mount a file system in memory, then end
//	probe            try system calls that the confinement allows or denies, then end
//	leave            start a program that keeps the output open, then end
//	chatter          print a line every millisecond
//	eat              take memory until it is killed
//	swap PATH DIR    make PATH a directory and a link to DIR, in turn, for ever
func Main(args []string) int {
	if len(args) == 0 {
		args = []string{"run"}
	}
	switch args[0] {
	case "exit":
		return number(args, 1)
	case "print":
		for range number(args, 2) {
			fmt.Println(args[1])
		}
		fmt.Fprintln(os.Stderr, args[1])
	case "cat":
		if _, err := io.Copy(os.Stdout, os.Stdin); err != nil {
			return 1
		}
	case "terminal":
		terminal()
	case "env":
		directory, err := os.Getwd()
		fmt.Printf("uid=%d gid=%d wd=%s %v\n", os.Getuid(), os.Getgid(), directory, err)
		fmt.Println(strings.Join(os.Environ(), "\n"))
	case "touch":
		if err := os.WriteFile(args[1], []byte("here"), 0o644); err != nil {
			return 1
		}
	case "files":
		for _, path := range args[1:] {
			raw, err := os.ReadFile(path)
			fmt.Println(path, string(raw), err)
		}
	case "own":
		return printOwned(args[1:])
	case "mount":
		if err := errors.Join(os.MkdirAll(args[1], 0o755), unix.Mount("shelf", args[1], "tmpfs", 0, "")); err != nil {
			fmt.Println(err)
			return 1
		}
	case "probe":
		probe()
	case "leave":
		child := exec.Command(Program, "run")
		child.Stdout, child.Stderr = os.Stdout, os.Stderr
		if err := child.Start(); err != nil {
			return 1
		}
	case "chatter":
		for i := 0; ; i++ {
			fmt.Println("line", i)
			time.Sleep(time.Millisecond)
		}
	case "eat":
		eat()
	case "swap":
		return swap(args[1], args[2])
	case "stubborn":
		signal.Ignore(syscall.SIGTERM)
		fmt.Println(ready)
		forever()
	case "run":
		c := make(chan os.Signal, 1)
		signal.Notify(c, syscall.SIGTERM, syscall.SIGUSR1)
		fmt.Println(ready)
		return 128 + int((<-c).(syscall.Signal))
	default:
		return 2
	}
	return 0
}

// probe prints the error of each call. The process ends afterwards, which closes the sockets.
func probe() {
	for name, kind := range map[string][3]int{
		"unix": {unix.AF_UNIX, unix.SOCK_STREAM}, "tcp": {unix.AF_INET, unix.SOCK_STREAM},
		"netlink": {unix.AF_NETLINK, unix.SOCK_RAW}, "raw": {unix.AF_INET, unix.SOCK_RAW, unix.IPPROTO_ICMP},
		"alg": {unix.AF_ALG, unix.SOCK_SEQPACKET},
	} {
		_, err := unix.Socket(kind[0], kind[1], kind[2])
		fmt.Printf("%s: %v\n", name, err)
	}
	_, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, 0, 0, 0)
	fmt.Printf("io_uring: %v\n", errno)
}

func terminal() {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGWINCH)
	for fmt.Println(ready); ; <-c {
		if size, err := unix.IoctlGetWinsize(0, unix.TIOCGWINSZ); err == nil {
			fmt.Printf("%dx%d\n", size.Col, size.Row)
		}
	}
}

func swap(path, dir string) int {
	for fmt.Println(ready); ; {
		err := os.Mkdir(path, 0o755)
		time.Sleep(time.Millisecond)
		if err = errors.Join(err, os.RemoveAll(path), os.Symlink(dir, path)); err == nil {
			time.Sleep(time.Millisecond)
			err = os.Remove(path)
		}
		if err != nil { // something was copied meanwhile
			_ = os.RemoveAll(path)
		}
	}
}

func forever() {
	for {
		time.Sleep(time.Hour)
	}
}

func eat() {
	var held [][]byte
	for {
		block := make([]byte, 1<<20)
		for i := range block {
			block[i] = 1
		}
		held = append(held, block)
		if len(held) > 1<<12 {
			return
		}
	}
}

func number(args []string, at int) int {
	if at >= len(args) {
		return 0
	}
	n, err := strconv.Atoi(args[at])
	if err != nil {
		return 2
	}
	return n
}
