package felt

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/websocket"
)

// A client is a kind of program that fetches pages. It is a column in the tables.
//
// All clients read lines "SECONDS URL URL ...". They fetch all URLs at once, and give up after the seconds. For each URL, they write a line
// "URL STATUS REGION", or "URL 0 ERROR".
type client struct {
	name    string
	start   func(w *world, name string) io.ReadWriteCloser
	caches  bool // it keeps addresses
	browser bool // each setup gets its own process, because a browser limits its connections
}

var (
	chromium   = client{"Chromium", startChromium(), true, true}
	chromiumV3 = client{"Chromium, V3", startChromium("--enable-features=HappyEyeballsV3"), true, true}
	curl       = client{"curl", startSelf("curl"), false, false}
	java       = client{"Java", startJava, true, false}
	golang     = client{"Go", startSelf("go"), false, false}
	clients    = []client{chromium, chromiumV3, curl, java, golang}
)

// asUser returns a command that runs on the users' machine, and asks their router.
func (w *world) asUser(program string, args ...string) *exec.Cmd {
	const script = `mount --bind "$0" /etc/resolv.conf && exec "$@"` // ip gives each command its own mounts
	cmd := w.home.Command("sh", append([]string{"-c", script, w.write("resolv.conf", "nameserver 127.0.0.1\n"), program}, args...)...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + w.dir} // no proxy
	return cmd
}

// pipes are the input and output of a program.
type pipes struct {
	io.Reader
	io.WriteCloser
}

func (w *world) startWithPipes(name string, cmd *exec.Cmd) io.ReadWriteCloser {
	w.t.Helper()
	in, err := cmd.StdinPipe()
	if err != nil {
		w.t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		w.t.Fatal(err)
	}
	w.start(name, cmd)
	return pipes{out, in}
}

func startJava(w *world, name string) io.ReadWriteCloser {
	source, err := filepath.Abs("testdata/Fetch.java")
	if err != nil {
		w.t.Fatal(err)
	}
	return w.startWithPipes(name, w.asUser("java", "-XX:TieredStopAtLevel=1", source)) // compiles less, and leaves the processor to the others
}

func startChromium(flags ...string) func(*world, string) io.ReadWriteCloser {
	return func(w *world, name string) io.ReadWriteCloser {
		ln, err := w.home.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			w.t.Fatal(err)
		}
		connected := make(chan net.Conn, 1)
		pages := http.NewServeMux()
		pages.Handle("/", http.FileServer(http.Dir("testdata")))
		pages.Handle("/requests", websocket.Handler(func(conn *websocket.Conn) { connected <- conn; <-w.t.Context().Done() }))
		server := &http.Server{Handler: pages, ReadHeaderTimeout: startTime}
		go server.Serve(ln) //nolint:errcheck // ends when it is closed
		w.t.Cleanup(func() { server.Close() })
		w.start(name, w.asUser("chromium", append([]string{"--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking", "--ignore-certificate-errors",
			"--user-data-dir=.", "--remote-debugging-port=0", fmt.Sprintf("http://%v/fetch.html", ln.Addr())}, flags...)...))
		select {
		case conn := <-connected:
			return conn
		case <-time.After(startTime):
			w.t.Fatalf("%s did not load the page within %v", name, startTime)
			return nil
		}
	}
}

// clientVariable makes the test's program a client: see TestMain.
const clientVariable = "NEARCAST_FELT_CLIENT"

func startSelf(kind string) func(*world, string) io.ReadWriteCloser {
	return func(w *world, name string) io.ReadWriteCloser {
		self, err := os.Executable()
		if err != nil {
			w.t.Fatal(err)
		}
		cmd := w.asUser(self)
		cmd.Env = append(cmd.Env, clientVariable+"="+kind)
		return w.startWithPipes(name, cmd)
	}
}

// runClient is the main function of the clients curl and Go.
func runClient(kind string) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if kind == "curl" {
			go fetchWithCurl(words[0], words[1:])
			continue
		}
		seconds, _ := strconv.Atoi(words[0]) // with 0, all requests fail
		for _, url := range words[1:] {
			go func() { fmt.Println(url, fetchWithGo(url, time.Duration(seconds)*time.Second)) }()
		}
	}
}

// fetchWithCurl starts a new process, as a script does.
func fetchWithCurl(seconds string, urls []string) {
	cmd := exec.Command("curl", append([]string{"--silent", "--no-progress-meter", "--parallel", "--parallel-immediate", "--connect-timeout", seconds, "--max-time", seconds,
		"--write-out", `%{stderr}%{url} %{response_code} %header{region}%{errormsg}\n`}, urls...)...) // curl does not buffer stderr
	out, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		panic(err)
	}
	for lines := bufio.NewScanner(out); lines.Scan(); { // whole lines, because several processes write
		fmt.Println(lines.Text())
	}
	_ = cmd.Wait() // the lines have the errors
}

func fetchWithGo(url string, timeout time.Duration) string {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return fmt.Sprint("0 ", err)
	}
	// The dialer shares its timeout among the addresses. The default of 30 s would leave no time for a second one.
	client := http.Client{Transport: &http.Transport{DialContext: (&net.Dialer{Timeout: timeout}).DialContext, DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return fmt.Sprint("0 ", err)
	}
	response.Body.Close()
	return fmt.Sprint(response.StatusCode, " ", response.Header.Get("Region"))
}
