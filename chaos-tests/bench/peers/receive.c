/* receive NODES: the least that a heartbeat receiver must do. It reads datagrams and notes when it last saw each node.
 * It batches and pauses as supervisor/src/detect/ingest.rs does, because waking up costs more than reading. A short datagram ends it. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

enum { BATCH = 64, BEAT_BYTES = 64, PAUSE_US = 3000 };

int main(int argc, char **argv) {
    int nodes = argc == 2 ? atoi(argv[1]) : 0;
    if (nodes < 1) errx(2, "usage: receive NODES");
    volatile struct timespec *seen = calloc(nodes, sizeof *seen);
    if (!seen) err(1, "cannot allocate the node table");

    int udp = socket(AF_INET, SOCK_DGRAM, 0), buffer_bytes = 64 << 20;
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t length = sizeof address;
    if (udp < 0 || setsockopt(udp, SOL_SOCKET, SO_RCVBUFFORCE, &buffer_bytes, sizeof buffer_bytes) ||
        bind(udp, &address, length) || getsockname(udp, &address, &length))
        err(1, "cannot open the socket");
    fprintf(stderr, "port %d\n", ntohs(address.sin_port));

    uint32_t beats[BATCH][BEAT_BYTES / 4];
    struct iovec slices[BATCH];
    struct mmsghdr messages[BATCH];
    for (int i = 0; i < BATCH; i++) {
        slices[i] = (struct iovec){beats[i], BEAT_BYTES};
        messages[i].msg_hdr = (struct msghdr){.msg_iov = &slices[i], .msg_iovlen = 1};
    }

    clock_t began = clock();
    for (long received = 0;;) {
        int count = recvmmsg(udp, messages, BATCH, MSG_WAITFORONE, NULL);
        if (count < 0) err(1, "cannot receive");
        struct timespec now;
        clock_gettime(CLOCK_MONOTONIC, &now);
        for (int i = 0; i < count; i++, received++) {
            if (messages[i].msg_len < BEAT_BYTES) {
                printf("received %ld, cpu %f\n", received, (double)(clock() - began) / CLOCKS_PER_SEC);
                return 0;
            }
            seen[beats[i][0] % nodes] = now;
        }
        if (count < BATCH) usleep(PAUSE_US);
    }
}
