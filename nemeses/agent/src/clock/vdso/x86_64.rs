//! The wrappers of the clock functions and the calling conventions for x86-64.

use libc::user_regs_struct as Registers;

/// The vDSO functions to replace, in the order of the entry points of [`super::code`].
pub(in crate::clock) const FUNCTIONS: [&str; 3] =
    ["__vdso_clock_gettime", "__vdso_gettimeofday", "__vdso_time"];

/// `syscall`.
pub(in crate::clock) const SYSTEM_CALL: &[u8] = &[0x0f, 0x05];

/// The alignment of instructions, in bytes.
pub(in crate::clock) const ALIGNMENT: usize = 1;

// Position-independent code that is copied into the target. `page.rs` describes what it reads.
std::arch::global_asm!(
    r#"
    .pushsection .rodata.deposed_clock, "a", @progbits
    .balign 8
    .globl deposed_clock_code
deposed_clock_code:
.Ldeposed_code:
    .quad 0                                     // the address of the real clock_gettime
    .long .Ldeposed_gettime - .Ldeposed_code
    .long .Ldeposed_gettimeofday - .Ldeposed_code
    .long .Ldeposed_time - .Ldeposed_code
    .long 0

.Ldeposed_gettime:                              // edi: clock, rsi: struct timespec
    cmp edi, 11                                 // CLOCK_TAI has the highest id
    jbe 2f
    jmp qword ptr [rip + .Ldeposed_code]
2:  push rbx
    push rbp
    push r12
    mov ebx, edi
    mov rbp, rsi
3:  movzx r12d, byte ptr [rip + .Ldeposed_code + {page}]
    test r12b, 1                                // odd during an update
    jnz 3b
    mov edi, ebx
    mov rsi, rbp
    call qword ptr [rip + .Ldeposed_code]
    test eax, eax
    jnz 5f
    imul r8, [rbp], 1000000000
    add r8, [rbp + 8]                           // t, the kernel's time in ns
    lea rcx, [rip + .Ldeposed_code + {page}]
    mov r10, rbx
    shl r10, 5
    lea r10, [rcx + r10 + 64]                   // the clock's offset, base and rate
    mov rax, r8
    sub rax, [r10 + 8]
    imul qword ptr [r10 + 16]
    shrd rax, rdx, 32
    add rax, [r10]                              // offset + (t - base) * rate
    cmp r12b, [rcx]
    jne 3b
    lea rcx, [rip + .Ldeposed_code + {offsets}]
    mov [rcx + rbx * 8], rax
    add rax, r8
    jns 4f                                      // before 1970: the kernel has no such time either
    xor eax, eax
4:  xor edx, edx
    mov r9d, 1000000000
    div r9
    mov [rbp], rax
    mov [rbp + 8], rdx
    xor eax, eax
5:  pop r12
    pop rbp
    pop rbx
    ret

.Ldeposed_gettimeofday:                         // rdi: struct timeval or null, rsi: time zone or null
    test rsi, rsi
    jz 2f
    mov qword ptr [rsi], 0
2:  test rdi, rdi
    jz 3f
    push rdi
    mov rsi, rdi
    xor edi, edi
    call .Ldeposed_gettime
    pop rdi
    mov rax, [rdi + 8]
    xor edx, edx
    mov r9d, 1000
    div r9
    mov [rdi + 8], rax
3:  xor eax, eax
    ret

.Ldeposed_time:                                 // rdi: time_t or null
    sub rsp, 24
    mov [rsp + 16], rdi
    xor edi, edi
    mov rsi, rsp
    call .Ldeposed_gettime
    mov rax, [rsp]
    mov rdi, [rsp + 16]
    add rsp, 24
    test rdi, rdi
    jz 2f
    mov [rdi], rax
2:  ret

    .org .Ldeposed_code + {size}
    .popsection
"#,
    size = const super::CODE_SIZE,
    page = const super::CLOCK_PAGE_AT,
    offsets = const super::OFFSETS_AT,
);

/// Sets the registers for a system call through the instruction at `instruction`, apart from its
/// arguments.
pub(in crate::clock) fn prepare_system_call(
    registers: &mut Registers,
    instruction: u64,
    number: libc::c_long,
) {
    // Prevent the kernel from restarting an interrupted system call.
    registers.orig_rax = u64::MAX;
    registers.rip = instruction;
    registers.rax = number as u64;
}

/// Returns the register of one of the six arguments of a system call.
pub(in crate::clock) fn argument(registers: &mut Registers, position: usize) -> &mut u64 {
    let Registers { rdi, rsi, rdx, r10, r8, r9, .. } = registers;
    [rdi, rsi, rdx, r10, r8, r9].into_iter().nth(position).expect("one of six")
}

/// Returns the result of a system call.
pub(in crate::clock) fn returned(registers: &Registers) -> i64 {
    registers.rax as i64
}

pub(in crate::clock) fn set_returned(registers: &mut Registers, result: i64) {
    registers.rax = result as u64;
}

/// Returns the number of the system call in which a thread was interrupted, if it was in one.
pub(in crate::clock) fn interrupted_call(registers: &Registers) -> u64 {
    registers.orig_rax
}

pub(in crate::clock) fn stack_pointer(registers: &Registers) -> u64 {
    registers.rsp
}

pub(in crate::clock) fn program_counter(registers: &Registers) -> u64 {
    registers.rip
}
