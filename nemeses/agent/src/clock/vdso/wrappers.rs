//! The wrappers of the clock functions, in x86-64 assembly.

#![expect(unsafe_code, reason = "the injected code is written in assembly")]

/// The vDSO functions to replace, in the order of the entry points of [`code`].
pub(super) const FUNCTIONS: [&str; 3] =
    ["__vdso_clock_gettime", "__vdso_gettimeofday", "__vdso_time"];

/// The distances from the code to a private page that takes the last offset of each clock, and to the
/// clock page. They are multiples of the page size.
pub(super) const OFFSETS_AT: u64 = 1 << 16;
pub(super) const CLOCK_PAGE_AT: u64 = 2 << 16;

const CODE_SIZE: usize = 512;

// SAFETY: the assembler fills the code's section up to exactly this size, and nothing writes there.
unsafe extern "C" {
    #[link_name = "deposed_clock_code"]
    safe static CODE: [u8; CODE_SIZE];
}

/// Returns the code for a vDSO whose `clock_gettime` is at `real`, and the offset of each entry point.
pub(super) fn code(real: u64) -> (Vec<u8>, [u64; FUNCTIONS.len()]) {
    let mut code = CODE.to_vec();
    let entry = |index: usize| {
        let at = 8 + 4 * index;
        u64::from(u32::from_le_bytes([code[at], code[at + 1], code[at + 2], code[at + 3]]))
    };
    let entries = std::array::from_fn(entry);
    code[..8].copy_from_slice(&real.to_le_bytes());
    (code, entries)
}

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
    size = const CODE_SIZE,
    page = const CLOCK_PAGE_AT,
    offsets = const OFFSETS_AT,
);
