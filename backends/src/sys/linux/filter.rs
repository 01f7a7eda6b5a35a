//! Seccomp filters, with which tests imitate older kernels, containers and services.

/// Lets the kernel kill this process when this thread makes system call `number`, as systemd's filters do.
pub(super) fn kill_at(number: libc::c_long) {
    install(number, libc::SECCOMP_RET_KILL_PROCESS);
}

/// Lets system call `number` fail with `errno` in this thread.
pub(super) fn refuse(number: libc::c_long, errno: libc::c_int) {
    install(number, libc::SECCOMP_RET_ERRNO | errno.unsigned_abs());
}

/// Makes the kernel answer the system call `number` with the seccomp `action`, and allow all others.
fn install(number: libc::c_long, action: u32) {
    let number = u32::try_from(number).unwrap();
    let step = |code: u32, jt, jf, k| libc::sock_filter {
        code: u16::try_from(code).unwrap(),
        jt,
        jf,
        k,
    };
    let mut steps = [
        // The number is the first word of the data that the filter sees.
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 0, 1, number),
        step(libc::BPF_RET, 0, 0, action),
        step(libc::BPF_RET, 0, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog {
        len: 4,
        filter: steps.as_mut_ptr(),
    };

    rustix::thread::set_no_new_privs(true).unwrap();
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: the kernel copies the program and its four steps, which outlive the call.
    let done = unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) };
    assert_eq!(done, 0, "{}", std::io::Error::last_os_error());
}
