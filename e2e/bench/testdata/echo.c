// The floor for servers on sockets. It puts one constant A record behind the question, and looks nothing up.
// Usage: echo ADDRESS PORT
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

enum { BATCH = 64, ROOM = 512, HEADER = 12 };

static const unsigned char record[] = {0xc0, HEADER, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 1};

// reply turns a query of n octets into its reply, and returns the new length.
static size_t reply(unsigned char *m, size_t n)
{
	size_t end = n > HEADER ? HEADER + strnlen((char *)m + HEADER, n - HEADER) + 5 : n + 1;
	if (end > n)
		return 0;
	memmove(m + end + sizeof record, m + end, n - end);
	memcpy(m + end, record, sizeof record);
	m[2] |= 0x84; // QR and AA
	m[7] = 1;
	return n + sizeof record;
}

int main(int argc, char **argv)
{
	static unsigned char data[BATCH][ROOM + sizeof record];
	static struct sockaddr_in local = {.sin_family = AF_INET}, peers[BATCH];
	static struct iovec parts[BATCH];
	static struct mmsghdr messages[BATCH];

	if (argc != 3 || inet_pton(AF_INET, argv[1], &local.sin_addr) != 1)
		return 2;
	local.sin_port = htons(atoi(argv[2]));
	int fd = socket(AF_INET, SOCK_DGRAM, 0);
	if (bind(fd, (struct sockaddr *)&local, sizeof local) != 0) {
		perror("bind");
		return 1;
	}
	for (int i = 0; i < BATCH; i++) {
		parts[i] = (struct iovec){data[i], ROOM};
		messages[i].msg_hdr = (struct msghdr){.msg_name = &peers[i], .msg_namelen = sizeof peers[i], .msg_iov = &parts[i], .msg_iovlen = 1};
	}
	for (;;) {
		int n = recvmmsg(fd, messages, BATCH, MSG_WAITFORONE, NULL);
		for (int i = 0; i < n; i++)
			parts[i].iov_len = reply(data[i], messages[i].msg_len);
		if (n > 0)
			sendmmsg(fd, messages, n, 0);
		for (int i = 0; i < n; i++)
			parts[i].iov_len = ROOM;
	}
}
