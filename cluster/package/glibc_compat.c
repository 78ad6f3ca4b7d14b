// Replacements for library functions that RHEL 9 lacks. cluster/build.rs sends every call here.

#ifdef __aarch64__
#define FIRST_VERSION "GLIBC_2.17"
#else
#define FIRST_VERSION "GLIBC_2.2.5"
#endif

// glibc 2.35 added versions of hypot and hypotf. The earlier versions return the same values.
double first_hypot(double, double);
float first_hypotf(float, float);
__asm__(".symver first_hypot, hypot@" FIRST_VERSION);
__asm__(".symver first_hypotf, hypotf@" FIRST_VERSION);

double __wrap_hypot(double x, double y) { return first_hypot(x, y); }
float __wrap_hypotf(float x, float y) { return first_hypotf(x, y); }

void *__cxa_begin_catch(void *);
void std_terminate(void) __asm__("_ZSt9terminatev");

// From GCC 14, C++ code calls this when an exception leaves a noexcept function. Catching it lets the handler print it.
void __wrap___cxa_call_terminate(void *exception) {
    if (exception) {
        __cxa_begin_catch(exception);
    }
    std_terminate();
}
