/* With LD_PRELOAD, every way to count the cores reports 64. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <sched.h>
#include <unistd.h>

enum { CORES = 64 };

int get_nprocs(void) { return CORES; }

int get_nprocs_conf(void) { return CORES; }

long sysconf(int name) {
    if (name == _SC_NPROCESSORS_CONF || name == _SC_NPROCESSORS_ONLN) return CORES;
    return ((long (*)(int))dlsym(RTLD_NEXT, "sysconf"))(name);
}

int sched_getaffinity(pid_t process, size_t bytes, cpu_set_t *cores) {
    CPU_ZERO_S(bytes, cores);
    for (int core = 0; core < CORES; core++) CPU_SET_S(core, bytes, cores);
    return 0;
}
