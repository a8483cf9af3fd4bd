package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/landlock-lsm/go-landlock/landlock"
	ll "github.com/landlock-lsm/go-landlock/landlock/syscall"
	"golang.org/x/sys/unix"
	"kernel.org/pub/linux/libs/security/libcap/cap"
)

// The rights of a confined process to files, where the kernel has Landlock. It can make no link, device or socket. It can run a program only if
// it has exec checks.
const (
	mayRead  landlock.AccessFSSet = ll.AccessFSReadFile | ll.AccessFSReadDir
	mayWrite landlock.AccessFSSet = mayRead | ll.AccessFSWriteFile | ll.AccessFSTruncate | ll.AccessFSRemoveFile | ll.AccessFSMakeReg | ll.AccessFSMakeDir
	mayRun   landlock.AccessFSSet = mayRead | ll.AccessFSExecute
	mayFill  landlock.AccessFSSet = ll.AccessFSReadFile | ll.AccessFSWriteFile
)

// confine gives up the rights that a node does not need:
//
//   - It makes the process run as the user name, if there is one.
//   - It drops all capabilities, except those in keep and those to bind. dropCapabilities drops the latter.
//   - Where the kernel has Landlock, the process may write only to the folders in writable. It may run programs only if keep says so.
//
// confine makes missing folders. Call it before the process opens a file in a folder of that user: such a file may be a link that leads
// elsewhere. If dry, confine makes no folder, and the process gives up the right to write anywhere.
//
// The process may also write to the folder optional, "" for none, if the user can use or make it. Otherwise it is no error.
func confine(name string, writable []string, optional string, keep rights, dry bool) error {
	if err := dropBounds(); err != nil {
		return fmt.Errorf("capabilities: %w", err)
	}
	if name != "" {
		left, err := become(name, writable, optional, dry)
		if err != nil {
			return fmt.Errorf("user %s: %w", name, err)
		}
		writable = left
	}
	if err := keepCapabilities(append(keep.capabilities(), cap.NET_BIND_SERVICE, cap.NET_ADMIN)...); err != nil { // ports below 1024, large read buffers
		return fmt.Errorf("capabilities: %w", err)
	}
	if name != "" && os.Geteuid() != 0 && unix.Setuid(0) == nil {
		return errors.New("the process could become root again")
	}
	if name == "" {
		name = strconv.Itoa(os.Geteuid())
	}
	for _, dir := range writable {
		if err := usable(dir, name, dry); err != nil {
			return err
		}
	}
	if optional != "" && !dry && usable(optional, name, dry) == nil {
		writable = append(writable, optional)
	}
	rules := []landlock.Rule{landlock.PathAccess(mayRead, "/")}
	if !dry {
		rules = append(rules, landlock.PathAccess(mayWrite, writable...))
	}
	if keep.programs { // shells write unwanted output to /dev/null
		rules = append(rules, landlock.PathAccess(mayRun, "/"), landlock.PathAccess(mayFill, "/dev/null"))
	}
	if err := landlock.V5.BestEffort().RestrictPaths(rules...); err != nil {
		return fmt.Errorf("landlock: %w", err)
	}
	return nil
}

// capabilities returns the capabilities that these rights need. Echoes need raw sockets, if the system does not allow ping sockets.
func (r rights) capabilities() []cap.Value {
	switch {
	case r.devices:
		return []cap.Value{cap.NET_RAW, cap.BPF, cap.PERFMON, cap.IPC_LOCK}
	case r.echoes:
		return []cap.Value{cap.NET_RAW}
	}
	return nil
}

// dropCapabilities drops all capabilities except those for keep. Call it when the sockets are bound.
func dropCapabilities(keep rights) error {
	if err := keepCapabilities(keep.capabilities()...); err != nil {
		return fmt.Errorf("capabilities: %w", err)
	}
	return nil
}

// keepCapabilities drops all capabilities of the process except those in keep (capabilities(7)). A process that runs as
// root also keeps the one to write to other users' folders.
func keepCapabilities(keep ...cap.Value) error {
	if os.Geteuid() == 0 {
		keep = append(keep, cap.DAC_OVERRIDE)
	}
	now, left := cap.GetProc(), cap.NewSet()
	for _, c := range keep {
		may, err := now.GetFlag(cap.Permitted, c)
		if err != nil {
			return err
		}
		if err := errors.Join(left.SetFlag(cap.Permitted, may, c), left.SetFlag(cap.Effective, may, c)); err != nil {
			return err
		}
	}
	return left.SetProc()
}

// dropBounds makes sure that no program can give capabilities to the process, if it has the right to do that.
func dropBounds() error {
	if may, err := cap.GetProc().GetFlag(cap.Effective, cap.SETPCAP); err != nil || !may {
		return err
	}
	for c := cap.Value(0); c < cap.MaxBits(); c++ {
		if err := cap.DropBound(c); err != nil {
			return err
		}
	}
	return nil
}

// become makes the process run as another user, with that user's groups, for good. The capabilities stay until they are dropped. It returns
// the folders that the user must be able to use or to make. If dry, these are without the folders that root would make for the user. It is no error if root cannot make
// the folder optional.
func become(name string, folders []string, optional string, dry bool) (left []string, err error) {
	u, err := user.Lookup(name)
	if err != nil {
		return nil, err
	}
	all, err := u.GroupIds()
	if err != nil {
		return nil, err
	}
	ids, err := numbers(append([]string{u.Uid, u.Gid}, all...))
	if err != nil {
		return nil, err
	}
	uid, gid, groups := ids[0], ids[1], ids[2:]
	if os.Geteuid() == uid {
		return folders, nil
	}
	if os.Geteuid() != 0 {
		return nil, fmt.Errorf("only root can become another user, and this is user %d: start as root, or as the configured user", os.Geteuid())
	}
	for _, dir := range folders {
		missing, err := provide(dir, uid, gid, dry)
		if err != nil {
			return nil, fmt.Errorf("folder %s: %w", dir, err)
		}
		if !missing {
			left = append(left, dir)
		}
	}
	if optional != "" && !dry {
		_, _ = provide(optional, uid, gid, dry) // confine tests if the user can use it
	}
	if err := cap.SetGroups(gid, groups...); err != nil {
		return nil, err
	}
	return left, cap.SetUID(uid)
}

// becomeOwner makes a process of root run as the owner of a file, for good. confine then makes no folder as root, and refuses any other user.
func becomeOwner(uid int) error {
	if os.Geteuid() != 0 || uid == 0 {
		return nil
	}
	u, err := user.LookupId(strconv.Itoa(uid))
	if err != nil {
		return err
	}
	if err := dropBounds(); err != nil {
		return fmt.Errorf("capabilities: %w", err)
	}
	_, err = become(u.Username, nil, "", false)
	return err
}

func numbers(texts []string) (all []int, err error) {
	for _, text := range texts {
		n, err := strconv.Atoi(text)
		if err != nil {
			return nil, err
		}
		all = append(all, n)
	}
	return all, nil
}

// provide makes a missing folder as root, and gives it to a user. Missing folders above it stay root's. It goes down from "/", and stops at a
// link and at a folder where others than root can write: somebody could have put a trap below. From there on, the user makes the folders.
// If dry, it makes nothing, and missing says whether root would make the folder.
func provide(dir string, uid, gid int, dry bool) (missing bool, err error) {
	at, err := unix.Open("/", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false, err
	}
	defer func() { unix.Close(at) }()
	parts := strings.Split(strings.Trim(dir, "/"), "/")
	for i, name := range parts {
		if safe, err := rootsOwn(at); err != nil || !safe {
			return false, err
		}
		next, err := unix.Openat(at, name, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		switch last := i == len(parts)-1; {
		case errors.Is(err, unix.ENOENT) && dry:
			return true, nil
		case errors.Is(err, unix.ENOENT) && last:
			next, err = makeFolder(at, name, 0o700, uid, gid)
		case errors.Is(err, unix.ENOENT):
			next, err = makeFolder(at, name, 0o755, 0, 0)
		case errors.Is(err, unix.ENOTDIR), errors.Is(err, unix.ELOOP):
			return false, nil
		}
		if err != nil {
			return false, err
		}
		unix.Close(at)
		at = next
	}
	return false, nil
}

// rootsOwn tells if only root can replace an entry in a folder.
func rootsOwn(folder int) (bool, error) {
	var s unix.Stat_t
	if err := unix.Fstat(folder, &s); err != nil {
		return false, err
	}
	return s.Uid == 0 && (s.Mode&0o022 == 0 || s.Mode&unix.S_ISVTX != 0), nil
}

// makeFolder makes a folder in another one for a user, and opens it.
func makeFolder(in int, name string, mode uint32, uid, gid int) (int, error) {
	if err := unix.Mkdirat(in, name, mode); err != nil {
		return -1, err
	}
	made, err := unix.Openat(in, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	return made, unix.Fchown(made, uid, gid)
}

// usable makes a folder if it is missing, and says what the process, by now the user it will be, cannot do there. If dry, it only tests
// if the process could make the folder.
func usable(dir, name string, dry bool) error {
	if _, err := os.Stat(dir); dry && errors.Is(err, fs.ErrNotExist) {
		return makeable(dir, name)
	}
	if !dry {
		if err := errors.Join(os.MkdirAll(filepath.Dir(dir), 0o755), os.MkdirAll(dir, 0o700)); err != nil {
			return fmt.Errorf("user %s: %w", name, err)
		}
	}
	const hint = ". If only nearcast uses this folder, run: chown -Rh %s: %s"
	if err := unix.Access(dir, unix.R_OK|unix.W_OK|unix.X_OK); err != nil {
		return fmt.Errorf("user %s cannot write to the folder %s: %w"+hint, name, dir, err, name, dir)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		file := filepath.Join(dir, e.Name())
		if err := unix.Access(file, unix.R_OK); e.Type().IsRegular() && errors.Is(err, unix.EACCES) {
			return fmt.Errorf("user %s cannot read %s: %w"+hint, name, file, err, name, dir)
		}
	}
	return nil
}

// makeable returns why the process cannot make a missing folder, nil if it can.
func makeable(dir, name string) error {
	above := filepath.Dir(dir)
	err := unix.Access(above, unix.W_OK|unix.X_OK)
	for ; errors.Is(err, unix.ENOENT) && above != filepath.Dir(above); err = unix.Access(above, unix.W_OK|unix.X_OK) {
		above = filepath.Dir(above)
	}
	if err != nil {
		return fmt.Errorf("user %s cannot make the folder %s in %s: %w", name, dir, above, err)
	}
	return nil
}
