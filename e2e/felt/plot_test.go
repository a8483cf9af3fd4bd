package felt

import (
	"fmt"
	"strings"
	"time"
)

// The layout of a plot, in pixels. It has a column for each group, and a row for each fault.
const (
	panelWidth, panelHeight = 340, 120
	marginLeft, marginTop   = 50, 56
	gapX, gapY              = 30, 62
)

// The times in a plot.
const (
	plotBefore = 10 * time.Second
	plotAfter  = 160 * time.Second
	plotStep   = 5 * time.Second // requests of this period make one point
)

// pens draw the line of each server. Lines often lie on each other, so they differ in width. People with any kind of colour blindness can tell the colours apart.
var pens = []struct{ server, name, style string }{
	{static, "round robin", `stroke="#777" stroke-width="2" stroke-dasharray="4 3"`},
	{gdnsd, "gdnsd", `stroke="#e69f00" stroke-width="7" stroke-opacity=".7"`},
	{powerDNS, "PowerDNS", `stroke="#56b4e9" stroke-width="4"`},
	{nearcast, "nearcast", `stroke="#000" stroke-width="1.5"`},
}

// plot draws the bad requests of all clients over time, as an SVG picture.
func (all results) plot(shown ...int) string {
	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12">`+"\n",
		marginLeft+2*(panelWidth+gapX), marginTop+len(shown)*(panelHeight+gapY)-gapY/2)
	fmt.Fprintf(&b, `<rect width="100%%" height="100%%" fill="white"/><text x="%d" y="20" font-size="14" font-weight="bold">Failed or slow requests, all clients</text>`+"\n", marginLeft)
	for i, pen := range pens {
		x := marginLeft + 2*panelWidth + gapX - 102*(i+1)
		fmt.Fprintf(&b, `<path d="M%d 16h24" %s/><text x="%d" y="20">%s</text>`+"\n", x, pen.style, x+30, pen.name)
	}
	for row, fault := range shown {
		for column, g := range groups[:2] {
			fmt.Fprintf(&b, `<g transform="translate(%d %d)">`+"\n", marginLeft+column*(panelWidth+gapX), marginTop+row*(panelHeight+gapY))
			all.drawPanel(&b, fault, g, column == 0)
			b.WriteString("</g>\n")
		}
	}
	return b.String() + "</svg>\n"
}

func (all results) drawPanel(b *strings.Builder, fault int, g group, withScale bool) {
	xOf := func(at time.Duration) float64 {
		return panelWidth * float64(at+plotBefore) / float64(plotBefore+plotAfter)
	}
	fmt.Fprintf(b, `<text y="-10">%s; %s at 0 s</text>`+"\n", g.name, faults[fault].name)
	for percent := 0; percent <= 100; percent += 50 {
		y := panelHeight * (100 - percent) / 100
		if fmt.Fprintf(b, `<path d="M0 %dh%d" stroke="#ddd"/>`, y, panelWidth); withScale {
			fmt.Fprintf(b, `<text x="-6" y="%d" text-anchor="end">%d %%</text>`, y+4, percent)
		}
	}
	for at := time.Duration(0); at <= plotAfter; at += 30 * time.Second {
		fmt.Fprintf(b, `<text x="%.0f" y="%d" text-anchor="middle">%.0f s</text>`, xOf(at), panelHeight+18, at.Seconds())
	}
	for _, pen := range pens {
		for _, s := range g.setups {
			if s.Server != pen.server || s.Default {
				continue
			}
			var points []string
			for at := -plotBefore; at < faults[fault].lasts; at += plotStep {
				var requests []request
				for _, r := range all.records {
					begin := r.Events[fault].Begin + at
					requests = append(requests, all.between(r, s, begin, begin+plotStep, everyone)...)
				}
				points = append(points, fmt.Sprintf("%.0f,%.0f", xOf(at+plotStep/2), panelHeight*(1-float64(count(requests, request.bad))/float64(len(requests)))))
			}
			fmt.Fprintf(b, "\n"+`<polyline points="%s" fill="none" stroke-linejoin="round" %s/>`, strings.Join(points, " "), pen.style)
		}
	}
}
